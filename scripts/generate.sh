#!/usr/bin/env bash
# Generates proto/gen/*.ts from proto/*.proto. With --check, fails if the files in the checkout are out of date.
# Needs protoc (Debian package protobuf-compiler) and the npm packages.
#
# ts-proto stays at version 1, the last one for protobufjs, although that needs the patches below. Version 2.23 uses
# @bufbuild/protobuf: for a transaction of 200 tasks, it took 1.7 to 2.2 times the CPU time to decode, and 1.1 to 1.2
# times to encode.
set -euo pipefail
cd "$(dirname "$0")/.."
out=proto/gen
[ "${1:-}" = --check ] && out=$(mktemp -d) && trap 'rm -rf "$out"' EXIT
mkdir -p "$out"
options=env=node,forceLong=number,esModuleInterop=true,importSuffix=.ts,enumsAsLiterals=true,removeEnumPrefix=true,unrecognizedEnum=false
options+=,oneof=unions-value,useReadonlyTypes=true,outputJsonMethods=false,outputPartialMethods=true,useOptionals=none,useExactTypes=false
options+=,outputServices=grpc-js,snakeToCamel=true,useDate=false
protoc -I proto --plugin=node_modules/.bin/protoc-gen-ts_proto --ts_proto_out="$out" --ts_proto_opt="$options" proto/*.proto
# The suffix `.ts` is only right for imports of our own files.
sed -i 's#"protobufjs/minimal\.ts"#"protobufjs/minimal.js"#' "$out"/*.ts
# Read 64-bit integers directly as numbers. The generated code creates an object of the library `long` for each, which
# took 10 % of the store's time.
perl -0pi -e '
  s/^import Long from "long";\n//m;
  s/longToNumber\(reader\.(u?int64)\(\) as Long\)/safeInteger(reader.$1() as unknown as number)/g;
  s/^function longToNumber.*?^\}\n\nif \(_m0\.util\.Long !== Long\) \{.*?^\}\n/function safeInteger(value: number): number {\n  if (!globalThis.Number.isSafeInteger(value)) throw new globalThis.Error("a number is beyond 53 bits");\n  return value;\n}\n\nif (_m0.util.Long as unknown) {\n  (_m0.util as { Long: unknown }).Long = undefined;\n  _m0.configure();\n}\n/ms;
' "$out"/*.ts
# Add the keyword `type` to imported types of streaming calls. The generator omits it, but verbatimModuleSyntax requires
# it.
sed -i -E 's#^  ((Client(Readable|Writable|Duplex)Stream|handle(ServerStreaming|ClientStreaming|BidiStreaming)Call),)$#  type \1#' "$out"/*.ts
if [ "$out" != proto/gen ]; then
  diff -r "$out" proto/gen || { echo 'proto/gen is out of date: run scripts/generate.sh' >&2; exit 1; }
fi
