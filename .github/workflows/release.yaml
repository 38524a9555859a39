# Builds the packages, the images, the chart and the documentation of a tag, and publishes them as a
# draft: see docs/releasing.md.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    strategy:
      matrix:
        # The oldest system on which the program will run decides which C library it needs.
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - name: The tag is the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install stable --profile minimal
      - run: deploy/dist
      - name: Build the image, and run the demo in it
        working-directory: target/packages
        run: |
          name=drey-${GITHUB_REF_NAME#v}-$(uname -m)-linux
          image=drey:${GITHUB_REF_NAME#v}-$(dpkg --print-architecture)
          tar -xzf "$name-image.tar.gz" -C "$RUNNER_TEMP"
          docker build --tag "$image" "$RUNNER_TEMP/$name-image"
          docker run --rm "$image" demo --seconds 10
          docker save "$image" | gzip --no-name >"$name-container.tar.gz"
          rm SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/packages

  draft:
    needs: packages
    runs-on: ubuntu-22.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: target/packages
          merge-multiple: true
      - run: .ci/docs
      - name: Pack the documentation and the chart
        working-directory: target/packages
        run: |
          tar -czf "drey-${GITHUB_REF_NAME#v}-docs.tar.gz" -C ../site .
          helm package ../../deploy/helm/drey
          sums=$(sha256sum -- *)
          echo "$sums" >SHA256SUMS
      - name: Publish as a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "${GITHUB_REF_NAME#v}" target/packages/*
