/**
 * Compiles `native/bpf/trace.c` into `src/features/trace/bpf-object.ts`, which is committed so that
 * nothing else needs clang. Requires the packages clang, llvm and libbpf-dev.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { machine } from 'node:os'
import { join } from 'node:path'
import { deflateSync } from 'node:zlib'
import { findTool } from '../src/host/find-tool.ts'

const ROOT = join(import.meta.dirname, '..')
const SOURCE = 'native/bpf/trace.c'
const OUTPUT = 'src/features/trace/bpf-object.ts'

if (findTool('clang') === undefined || findTool('llvm-strip') === undefined) {
  process.stderr.write('build-bpf: no compiler; run: apt install clang llvm libbpf-dev\n')
  process.exit(1)
}

const flags = [
  // Newer versions of clang default to instructions that older kernels lack.
  ...'-target bpfel -mcpu=v2 -O2 -Wall -Werror'.split(' '),
  // BTF is generated along with the debugging information. It must not name this checkout.
  ...'-g -fdebug-compilation-dir=.'.split(' '),
  `-I/usr/include/${machine()}-linux-gnu`,
]
const compiled = execFileSync('clang', [...flags, '-c', SOURCE, '-o', '-'], { cwd: ROOT })
const object = execFileSync('llvm-strip', ['--strip-debug', '-'], { input: compiled })
const digest = createHash('sha256')
  .update(readFileSync(join(ROOT, SOURCE)))
  .digest('hex')
const base64 = deflateSync(object, { level: 9 }).toString('base64')

writeFileSync(
  join(ROOT, OUTPUT),
  `// Generated from ${SOURCE} by \`npm run build:bpf\`. Do not edit.

export const SOURCE_SHA256 = '${digest}'

/** The ELF object, compressed with zlib and encoded in base64. */
export const BPF_OBJECT = \`
${base64.replaceAll(/.{1,100}/g, '$&\n')}\`
`,
)
process.stdout.write(`${OUTPUT}: the object has ${object.length} bytes\n`)
