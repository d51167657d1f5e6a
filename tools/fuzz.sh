#!/bin/bash
# Fuzz the parsers of network bytes: tools/fuzz.sh SECONDS [http1|http2|hpack|peer]...
# Failing inputs are saved in rust/fuzz/artifacts.
set -euo pipefail
cd "$(dirname "$0")/../rust/fuzz"
seconds=${1:?usage: tools/fuzz.sh SECONDS [TARGET]...}
shift
[ $# -gt 0 ] || set -- http1 http2 hpack peer

# The coverage flags of `cargo fuzz`. The parsers have no unsafe code and need no sanitizer,
# so stable Rust is enough.
export RUSTFLAGS="--cfg fuzzing -Cpasses=sancov-module"
for option in level=4 inline-8bit-counters pc-table trace-compares; do
  RUSTFLAGS+=" -Cllvm-args=-sanitizer-coverage-$option"
done
host=$(rustc --print host-tuple)

for target; do
  mkdir -p artifacts "corpus/$target"
  options=("corpus/$target" "-max_total_time=$seconds" "-artifact_prefix=artifacts/$target-"
    -max_len=2048 -timeout=60 -verbosity=0 -print_funcs=0 -print_final_stats=1)
  [ ! -f "$target.dict" ] || options+=("-dict=$target.dict")
  echo "fuzzing $target for $seconds s"
  if [ "$target" = peer ]; then
    CORUM_INTERPRETED=1 ../../.venv/bin/python ../../tools/fuzz_peer.py "${options[@]}"
  else
    cargo run -q --release --target "$host" --bin "$target" -- "${options[@]}"
  fi
done
