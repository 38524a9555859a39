name: setup
description: Installs Rust and micromamba. The scripts of .ci install everything else.
runs:
  using: composite
  steps:
    # A fixed version, because each new one brings new lints.
    - run: |
        rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt
        rustup default 1.100.1
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
