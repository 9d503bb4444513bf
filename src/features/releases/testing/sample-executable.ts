/** A small file with the header and the embedded manifest of a real executable. It cannot run. */
import { createHash } from 'node:crypto'

const MACHINES = { x64: 62, arm64: 183, riscv: 243 } as const

export const SAMPLE_CODE_BYTES = 800_000

/** Executables for one architecture differ only in their manifest, which is near the end. */
export function sampleExecutable(version: string, machine: keyof typeof MACHINES = 'x64'): Buffer {
  const header = Buffer.alloc(64)
  const manifest = JSON.stringify({ name: 'skein', version })
  const code = createHash('shake128', { outputLength: SAMPLE_CODE_BYTES }).update(machine).digest()
  const sections = Buffer.alloc(64)
  const file = Buffer.concat([
    header,
    code,
    ...['package.json', manifest].map(withLength),
    sections,
  ])
  file.write('\u007FELF')
  file.writeUInt16LE(MACHINES[machine], 18)
  file.writeBigUInt64LE(BigInt(file.length - sections.length), 40)
  file.writeUInt16LE(sections.length, 58)
  file.writeUInt16LE(1, 60)
  return file
}

function withLength(text: string): Buffer {
  const length = Buffer.alloc(8)
  length.writeBigUInt64LE(BigInt(text.length))
  return Buffer.concat([length, Buffer.from(text)])
}
