#!/usr/bin/env bash
# Compares drey with etcd from 1 client to 1,000, and draws charts of the results.
#
#   bench/scripts/clients.sh DIRECTORY [OPTION...]
#
# DIRECTORY holds the data of the nodes and has to be on a disk. Without options, each measurement
# is made three times for 7 s. Options replace these defaults and go to `drey-bench compare`, such
# as --repetitions 1 --duration 1s for a first look. The results stay in
# bench/results/clients.jsonl; `drey-bench plots bench/results/clients.jsonl docs/pictures` draws
# the charts again.
set -euo pipefail
directory=$(realpath "$1")
cd "$(dirname "$0")/../.."
bench=${BENCH:-target/release/drey-bench}
results=bench/results/clients.jsonl
options=("${@:2}")
((${#options[@]})) || options=(--repetitions 3 --duration 7s --warmup 2s)
mkdir -p bench/results
rm -f "$results"
"$bench" compare --drey "${DREY:-target/release/drey}" --directory "$directory" --json "$results" \
  --puts 100,0 --clients 1,4,16,64,256,1000 "${options[@]}"
"$bench" plots "$results" docs/pictures
