# shellcheck shell=bash
# Settings and functions of .ci/run, .ci/full and .ci/lint, which source this file at the top of the
# repository.

export CARGO_TERM_COLOR=never
# CI would not reuse incremental builds.
export CARGO_INCREMENTAL=0
export PATH=$PATH:/usr/sbin:/sbin
# Cargo builds here. Installed tools always go to ./target.
# shellcheck disable=SC2034 # the scripts that source this file use it
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

fail() {
  printf 'FAILED: %s\n' "$*" >&2
  exit 1
}

step() { # NAME COMMAND...
  local name=$1 start=$SECONDS
  shift
  printf '\n== %s: %s\n' "$name" "$*"
  "$@"
  printf '== %s: %d s\n' "$name" $((SECONDS - start))
}

as_root() { # COMMAND...
  if ((EUID == 0)); then "$@"; else sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"; fi
}

is_installed() { # PROGRAM|FILE|LIBRARY
  command -v "$1" >/dev/null || [[ $1 == /* && -e $1 ]] || [[ $(ldconfig -p) == *$'\t'"$1 "* ]]
}

# Installs Debian packages, each only if the program, file or library before its `=` is missing:
# `need jq nft=nftables`.
need() {
  local wanted missing=()
  for wanted; do
    is_installed "${wanted%=*}" || missing+=("${wanted#*=}")
  done
  ((${#missing[@]})) || return 0
  (
    # This file keeps packages from starting their services. Tests start the programs themselves.
    if [ ! -e /usr/sbin/policy-rc.d ]; then
      trap 'as_root rm /usr/sbin/policy-rc.d' EXIT
      printf '#!/bin/sh\nexit 101\n' | as_root tee /usr/sbin/policy-rc.d >/dev/null
      as_root chmod +x /usr/sbin/policy-rc.d
    fi
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq -o DPkg::Lock::Timeout=300 "${missing[@]}" >/dev/null
  )
}

# Installs packages for .ci/python, in the versions of .ci/python-versions.txt.
need_python() { # PACKAGE...
  if [ ! -x target/ci-python/bin/pip ]; then
    python3 -c 'import ensurepip' 2>/dev/null || need python3-venv
    python3 -m venv target/ci-python
  fi
  target/ci-python/bin/pip install --quiet --disable-pip-version-check --constraint .ci/python-versions.txt "$@"
}

need_build_tools() {
  need g++
  cargo fetch --locked
}

# The Rust tests run ps, and otherwise only programs that every Debian system has.
need_test_tools() { need ps=procps; }

need_grpc_client() { need_python grpcio grpcio-tools grpcio-health-checking grpcio-reflection; }

need_network_tools() { need ip=iproute2 nft=nftables; }

need_lossy_disk() {
  need fusermount=fuse3 libfuse.so.2=libfuse2
  need_python fusepy
}

# Runs a script of .ci/acceptance on the program $DREY. Many scripts mount disks or create networks,
# so all run as root.
accept() { # RUNTIME SCRIPT [ARGUMENT...]
  as_root env "DREY_RUNTIME=$1" ".ci/acceptance/$2" "${@:3}" </dev/null
}
