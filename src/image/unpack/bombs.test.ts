/**
 * Archives that would take all memory or time of a node, or its disk: most are a few kilobytes once they are
 * compressed. The unpacking child ends with a reason, and with less memory than a small board has.
 */
import type { ChildProcess } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import test from 'ava'
import { metadata, writeChecksum } from '../testing/tar-blocks.ts'
import { tarOf, temporaryDirectory } from '../testing/image-fixtures.ts'
import { startUnpacking } from '../testing/unpack-child.ts'
import { tarEnd, tarHeader, tarMember } from '../../formats/tar/tar-writer.ts'
import { DEFAULT_UNPACK_LIMITS } from './layer-unpacker.ts'
import type { UnpackReport } from './protocol.ts'

const MAX_MEMORY_MIB = 250
const MEBIBYTE = 2 ** 20

/** Most memory that a process has had. */
function peakMib(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(/^VmHWM:\s+(\d+) kB/m.exec(status)?.[1] ?? 0) / 1024
}

/**
 * Ends the child when it has taken too much memory.
 * @yields what `bomb` has
 */
function* watched(bomb: Iterable<Uint8Array>, child: ChildProcess): Generator<Uint8Array> {
  for (const chunk of bomb) {
    if (peakMib(child.pid ?? 0) > MAX_MEMORY_MIB) child.kill('SIGKILL')
    yield chunk
  }
}

/** Unpacks under the limits of production. */
async function unpack(bomb: Iterable<Uint8Array>): Promise<UnpackReport> {
  await using directory = await temporaryDirectory()
  const child = startUnpacking(directory.path, DEFAULT_UNPACK_LIMITS)
  const output = text(child.stdout)
  // The child may have seen enough before the end.
  await pipeline(Readable.from(watched(bomb, child)), child.stdin).catch(() => undefined)
  const report = await output
  if (report === '')
    throw new Error(`the child ended without a word, or took more than ${MAX_MEMORY_MIB} MiB`)
  return JSON.parse(report) as UnpackReport
}

function* endless(first: Uint8Array, next: (index: number) => Uint8Array): Generator<Uint8Array> {
  yield first
  for (let index = 0; ; index += 1) yield next(index)
}

/** A file in pieces, whose map goes on in the blocks after the header. */
function sparseHeader(): Uint8Array {
  const header = Buffer.from(tarHeader({ path: 'holes' }))
  header.write('S', 156)
  header.write('ustar  \0', 257, 'latin1')
  header[482] = 1
  writeChecksum(header)
  return header
}

/** Blocks of a map that always goes on. */
function mapBlocks(): Uint8Array {
  const block = Buffer.alloc(512)
  for (let place = 0; place < 42; place += 1) block.write('00000000001\0', place * 12, 'latin1')
  block[504] = 1
  return Buffer.concat(Array.from({ length: 1_000 }, () => block))
}

/** Directories side by side, each with nearly the longest path there is. */
function longNames(index: number): Uint8Array {
  const parent = Array.from({ length: 15 }, () => 'n'.repeat(250)).join('/')
  const members = Array.from({ length: 200 }, (_, place) => {
    return tarMember({ path: `${parent}/${index}-${place}`, type: 'directory' })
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
  'a map of holes without an end': [endless(sparseHeader(), () => blocks), /too many extents/],
  'a map of holes that is one number': [
    endless(
      Buffer.concat([
        metadata('x', sparseText.join('')),
        tarHeader({ path: 'f', sizeBytes: 2 ** 32 }),
      ]),
      () => ones,
    ),
    /map of a sparse file is malformed/,
  ],
  'a file that is one hole of eight pebibytes': [
    [
      Buffer.concat([
        metadata('x', '36 GNU.sparse.size=9007199254740991\n'),
        tarMember({ path: 'f' }),
      ]),
    ],
    /larger than [0-9]+ bytes/,
  ],
  'two thousand directories in each other': [
    [tarOf([{ path: `${'d/'.repeat(2_000)}f` }])],
    /more than 256 directories deep/,
  ],
  'directories with long names without an end': [
    endless(longNames(0), (index) => longNames(index + 1)),
    /too many directories with long paths/,
  ],
}

for (const [name, [bomb, reason]] of Object.entries(BOMBS)) {
  test.serial(`a layer with ${name} is refused`, async (t) => {
    const report = await unpack(bomb)
    t.regex(report.type === 'failed' ? report.message : 'done', reason)
  })
}

test.serial('attributes of directories are not kept in memory', async (t) => {
  const xattrs = { 'user.large': Buffer.alloc(MEBIBYTE - 100) }
  function* directories(): Generator<Uint8Array> {
    for (let index = 0; index < 250; index += 1) {
      yield tarMember({ path: `${index}`, type: 'directory', xattrs })
    }
    yield tarEnd()
  }
  t.is((await unpack(directories())).type, 'done')
})
