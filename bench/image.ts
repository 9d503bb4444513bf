/**
 * Builds the image that all peers run: a docker-archive with one layer that contains a static
 * BusyBox and links to its applets. It is only about 2 MB, so the benchmarks measure the
 * orchestrator rather than image handling.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'

export const BENCH_IMAGE = 'skein-bench:1'

const BUSYBOX_PATHS = ['/bin/busybox', '/usr/bin/busybox']
const APPLETS = ['sh', 'sleep', 'true']
const BLOCK_BYTES = 512
/** ELF program header type for the dynamic loader's path. Static programs do not have one. */
const PT_INTERP = 3

interface TarEntry {
  readonly name: string
  readonly mode: number
  /** The ustar type flag: `0` for a file, `2` for a symlink, `5` for a directory. */
  readonly kind: '0' | '2' | '5'
  readonly data?: Buffer
  readonly target?: string
}

/**
 * Returns the image as a docker-archive tar. `programs` are static executables to add to `/bin`.
 * @throws if this machine has no static BusyBox
 */
export function benchImage(programs: Readonly<Record<string, Buffer>> = {}): Buffer {
  const layer = tar([
    { name: 'bin/', mode: 0o755, kind: '5' },
    { name: 'tmp/', mode: 0o1777, kind: '5' },
    ...Object.entries({ busybox: staticBusybox(), ...programs }).map(([name, data]): TarEntry => ({
      name: `bin/${name}`,
      mode: 0o755,
      kind: '0',
      data,
    })),
    ...APPLETS.map((applet): TarEntry => ({
      name: `bin/${applet}`,
      mode: 0o777,
      kind: '2',
      target: 'busybox',
    })),
  ])
  const config = json({
    architecture: process.arch === 'x64' ? 'amd64' : process.arch,
    os: 'linux',
    config: { Env: ['PATH=/bin'], Cmd: ['sh'] },
    rootfs: { type: 'layers', diff_ids: [`sha256:${sha256(layer)}`] },
    history: [{ created_by: 'bench/image.ts' }],
  })
  const configName = `${sha256(config)}.json`
  const manifest = [{ Config: configName, RepoTags: [BENCH_IMAGE], Layers: ['layer.tar'] }]
  return tar([
    file(configName, config),
    file('layer.tar', layer),
    file('manifest.json', json(manifest)),
  ])
}

function file(name: string, data: Buffer): TarEntry {
  return { name, mode: 0o644, kind: '0', data }
}

function staticBusybox(): Buffer {
  for (const path of BUSYBOX_PATHS) {
    const data = readOptional(path)
    if (data !== undefined && isStatic(data)) return data
  }
  throw new Error(`no static busybox at ${BUSYBOX_PATHS.join(' or ')}: install busybox-static`)
}

function readOptional(path: string): Buffer | undefined {
  try {
    return readFileSync(path)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return undefined
    throw error
  }
}

/** Returns whether a little-endian ELF64 program runs without a dynamic loader. */
function isStatic(elf: Buffer): boolean {
  const tableOffset = Number(elf.readBigUInt64LE(32))
  const entryBytes = elf.readUInt16LE(54)
  const entries = elf.readUInt16LE(56)
  return Array.from({ length: entries }, (_, i) =>
    elf.readUInt32LE(tableOffset + i * entryBytes),
  ).every((type) => type !== PT_INTERP)
}

function json(value: unknown): Buffer {
  return Buffer.from(JSON.stringify(value))
}

function sha256(data: Buffer): string {
  return createHash('sha256').update(data).digest('hex')
}

/** Builds a ustar archive. */
function tar(entries: readonly TarEntry[]): Buffer {
  const parts = entries.flatMap((entry) => {
    const data = entry.data ?? Buffer.alloc(0)
    return [header(entry, data.length), data, Buffer.alloc(-data.length & (BLOCK_BYTES - 1))]
  })
  return Buffer.concat([...parts, Buffer.alloc(2 * BLOCK_BYTES)])
}

function header(entry: TarEntry, sizeBytes: number): Buffer {
  const block = Buffer.alloc(BLOCK_BYTES)
  const writeOctal = (value: number, offset: number, digits: number): void => {
    block.write(value.toString(8).padStart(digits, '0'), offset)
  }
  block.write(entry.name, 0)
  writeOctal(entry.mode, 100, 7)
  writeOctal(0, 108, 7)
  writeOctal(0, 116, 7)
  writeOctal(sizeBytes, 124, 11)
  writeOctal(0, 136, 11)
  block.fill(' ', 148, 156)
  block.write(entry.kind, 156)
  block.write(entry.target ?? '', 157)
  block.write('ustar\u000000', 257)
  writeOctal(
    block.reduce((sum, byte) => sum + byte, 0),
    148,
    6,
  )
  block.write('\0 ', 154)
  return block
}
