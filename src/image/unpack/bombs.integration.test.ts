/**
 * Tests archives that would exhaust a node's memory, time or disk, although most compress to a few
 * kilobytes. The unpacker must reject each one with a reason, and use less memory than a small
 * single-board computer has.
 */
import type { ChildProcess } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import test from 'ava'
import { extensionEntry, writeChecksum } from '../testing/tar-blocks.ts'
import { buildTar, temporaryDirectory } from '../testing/image-fixtures.ts'
import { startUnpacking } from '../testing/unpack-child.ts'
import { tarEnd, tarHeader, tarMember } from '../../formats/tar/tar-writer.ts'
import { DEFAULT_UNPACK_LIMITS } from './layer-unpacker.ts'
import type { UnpackReport } from './protocol.ts'

const MAX_MEMORY_MIB = 250
const MEBIBYTE = 2 ** 20

/** Returns the peak resident memory of a process. */
function peakMib(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(/^VmHWM:\s+(\d+) kB/m.exec(status)?.[1] ?? 0) / 1024
}

/**
 * Kills the child if it uses too much memory.
 * @yields the chunks of `bomb`
 */
function* withMemoryLimit(bomb: Iterable<Uint8Array>, child: ChildProcess): Generator<Uint8Array> {
  for (const chunk of bomb) {
    if (peakMib(child.pid ?? 0) > MAX_MEMORY_MIB) child.kill('SIGKILL')
    yield chunk
  }
}

/** Unpacks with the production limits. */
async function unpack(bomb: Iterable<Uint8Array>): Promise<UnpackReport> {
  await using directory = await temporaryDirectory()
  const child = startUnpacking(directory.path, DEFAULT_UNPACK_LIMITS)
  const output = text(child.stdout)
  // The child may reject the input before it has read all of it.
  await pipeline(Readable.from(withMemoryLimit(bomb, child)), child.stdin).catch(() => undefined)
  const report = await output
  if (report === '')
    throw new Error(`the child exited without a report, or used more than ${MAX_MEMORY_MIB} MiB`)
  return JSON.parse(report) as UnpackReport
}

function* endless(first: Uint8Array, next: (index: number) => Uint8Array): Generator<Uint8Array> {
  yield first
  for (let index = 0; ; index += 1) yield next(index)
}

/** Returns a sparse file header whose map continues in the following blocks. */
function sparseHeader(): Uint8Array {
  const header = Buffer.from(tarHeader({ path: 'holes' }))
  header.write('S', 156)
  header.write('ustar  \0', 257, 'latin1')
  header[482] = 1
  writeChecksum(header)
  return header
}

/** Returns sparse map blocks, each of which says that another block follows. */
function mapBlocks(): Uint8Array {
  const block = Buffer.alloc(512)
  for (let position = 0; position < 42; position += 1)
    block.write('00000000001\0', position * 12, 'latin1')
  block[504] = 1
  return Buffer.concat(Array.from({ length: 1_000 }, () => block))
}

/** Returns sibling directories whose paths are close to the maximum length. */
function directoriesWithLongNames(index: number): Uint8Array {
  const parent = Array.from({ length: 15 }, () => 'n'.repeat(250)).join('/')
  const members = Array.from({ length: 200 }, (_, position) => {
    return tarMember({ path: `${parent}/${index}-${position}`, type: 'directory' })
  })
  return Buffer.concat(members)
}

const blocks = mapBlocks()
const ones = Buffer.alloc(MEBIBYTE, '1')
const sparseText = [
  '22 GNU.sparse.major=1\n',
  '22 GNU.sparse.minor=0\n',
  '26 GNU.sparse.realsize=99\n',
]

const BOMBS: Readonly<Record<string, readonly [Iterable<Uint8Array>, RegExp]>> = {
  'an endless sparse map': [endless(sparseHeader(), () => blocks), /too many extents/],
  'a sparse map that is one endless number': [
    endless(
      Buffer.concat([
        extensionEntry('x', sparseText.join('')),
        tarHeader({ path: 'f', sizeBytes: 2 ** 32 }),
      ]),
      () => ones,
    ),
    /map of a sparse file is malformed/,
  ],
  'a file that is one hole of eight pebibytes': [
    [
      Buffer.concat([
        extensionEntry('x', '36 GNU.sparse.size=9007199254740991\n'),
        tarMember({ path: 'f' }),
      ]),
    ],
    /larger than [0-9]+ bytes/,
  ],
  'two thousand nested directories': [
    [buildTar([{ path: `${'d/'.repeat(2_000)}f` }])],
    /more than 256 directories deep/,
  ],
  'endless directories with long names': [
    endless(directoriesWithLongNames(0), (index) => directoriesWithLongNames(index + 1)),
    /too many directories with long paths/,
  ],
}

for (const [name, [bomb, reason]] of Object.entries(BOMBS)) {
  test.serial(`a layer with ${name} is rejected`, async (t) => {
    const report = await unpack(bomb)
    t.regex(report.type === 'failed' ? report.message : 'done', reason)
  })
}

test.serial('extended attributes of directories are not kept in memory', async (t) => {
  const xattrs = { 'user.large': Buffer.alloc(MEBIBYTE - 100) }
  function* directories(): Generator<Uint8Array> {
    for (let index = 0; index < 250; index += 1) {
      yield tarMember({ path: `${index}`, type: 'directory', xattrs })
    }
    yield tarEnd()
  }
  t.is((await unpack(directories())).type, 'done')
})
