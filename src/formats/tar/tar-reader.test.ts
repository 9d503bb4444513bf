import { execFileSync } from 'node:child_process'
import {
  closeSync,
  ftruncateSync,
  linkSync,
  mkdirSync,
  openSync,
  readFileSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import test from 'ava'
import * as fc from 'fast-check'
import { isSwarmError } from '../../base/errors.ts'
import { buildTar, temporaryDirectory, type Member } from '../../image/testing/image-fixtures.ts'
import { extensionEntry, writeChecksum } from '../../image/testing/tar-blocks.ts'
import type { TarEntry } from './tar-header.ts'
import { TarReader } from './tar-reader.ts'
import { tarEnd, tarHeader } from './tar-writer.ts'

interface ReadEntry {
  readonly entry: TarEntry
  readonly content: Buffer
}

function read(tar: Uint8Array, chunkSize = tar.length, maxEntries = 1000): ReadEntry[] {
  const reader = new TarReader({ maxEntries })
  const entries: ReadEntry[] = []
  let parts: Buffer[] = []
  let current: TarEntry | undefined
  for (let offset = 0; offset < tar.length; offset += chunkSize) {
    for (const event of reader.push(tar.subarray(offset, offset + chunkSize))) {
      if (event.type === 'entry') current = event.entry
      else if (event.type === 'data') parts.push(Buffer.from(event.bytes))
      else if (event.type === 'hole') parts.push(Buffer.alloc(event.sizeBytes))
      else if (current !== undefined) {
        entries.push({ entry: current, content: Buffer.concat(parts) })
        parts = []
      }
    }
  }
  reader.finish()
  return entries
}

function errorMessage(tar: Uint8Array): string {
  try {
    read(tar)
  } catch (error) {
    if (isSwarmError(error, 'INVALID_ARGUMENT')) return error.message
    throw error
  }
  return 'accepted'
}

for (const format of ['ustar', 'pax', 'gnu', 'v7', 'oldgnu']) {
  test(`reads an archive that the system's tar wrote in the ${format} format`, async (t) => {
    await using directory = await temporaryDirectory()
    const root = `${directory.path}/root`
    const long = format === 'v7' ? 'short' : `${'d'.repeat(60)}/${'e'.repeat(70)}`
    mkdirSync(`${root}/${long}`, { recursive: true })
    writeFileSync(`${root}/${long}/file`, 'x'.repeat(1500))
    writeFileSync(`${root}/empty`, '')
    symlinkSync('empty', `${root}/link`)
    linkSync(`${root}/empty`, `${root}/hard`)
    utimesSync(`${root}/empty`, 1_000_000_000.5, 1_000_000_000.5)
    const options = [`--format=${format}`, '--owner=1000', '--group=1001', '--sort=name']
    const tar = execFileSync('tar', [...options, '-C', root, '-cf', '-', '.'])
    const entries = new Map(read(tar, 777).map((item) => [item.entry.path, item]))
    t.is(entries.get(`./${long}/file`)?.content.toString(), 'x'.repeat(1500))
    t.is(entries.get('./')?.entry.type, 'directory')
    t.is(entries.get('./link')?.entry.linkPath, 'empty')
    t.is(entries.get('./hard')?.entry.type, 'hardlink')
    t.is(entries.get('./hard')?.entry.linkPath, './empty')
    const empty = entries.get('./empty')?.entry
    t.deepEqual([empty?.uid, empty?.gid], [1000, 1001])
    t.is(empty?.modifiedSeconds, format === 'pax' ? 1_000_000_000.5 : 1_000_000_000)
  })
}

test('the result does not depend on how the input is split into chunks', async (t) => {
  const path = fc.stringMatching(/^[a-z]{1,200}$/)
  const member = fc.record({ path, content: fc.uint8Array({ maxLength: 2000 }) })
  const property = fc.property(
    fc.array(member, { minLength: 1, maxLength: 6 }),
    fc.integer({ min: 1, max: 1500 }),
    (members, chunkSize) => {
      const entries = read(buildTar(members), chunkSize)
      t.deepEqual(
        entries.map(({ entry, content }) => [entry.path, content.toString('hex')]),
        members.map((item) => [item.path, Buffer.from(item.content).toString('hex')]),
      )
    },
  )
  await fc.assert(property, { numRuns: 60 })
})

const SPARSE_FORMATS = [
  ['--format=gnu'],
  ...['0.0', '0.1', '1.0'].map((version) => ['--format=posix', `--sparse-version=${version}`]),
]

for (const format of SPARSE_FORMATS) {
  test(`reads a sparse file written by tar ${format.join(' ')}`, async (t) => {
    await using directory = await temporaryDirectory()
    const [KIB, PIECES] = [1024, 30]
    const file = openSync(`${directory.path}/holes`, 'w')
    // Use more extents than fit in a header and one continuation block, and end with a hole.
    for (let index = 1; index <= PIECES; index += 1)
      writeSync(file, `piece ${index}`, index * 64 * KIB)
    ftruncateSync(file, (PIECES + 3) * 64 * KIB)
    closeSync(file)
    writeFileSync(`${directory.path}/plain`, 'after it')
    const args = ['-C', directory.path, '-S', ...format, '-cf', '-', 'holes', 'plain']
    const tar = execFileSync('tar', args, { maxBuffer: 64 * KIB * KIB })
    t.true(tar.length < 600 * KIB, 'the archive should be sparse')
    for (const chunkSize of [tar.length, 511]) {
      const [holes, plain] = read(tar, chunkSize)
      t.is(holes?.entry.path, 'holes')
      t.true(holes?.content.equals(readFileSync(`${directory.path}/holes`)))
      t.is(plain?.content.toString(), 'after it')
    }
    t.regex(errorMessage(tar.subarray(0, 1600)), /truncated|sparse/)
  })
}

test('binary attribute values, long names and non-UTF-8 names are preserved', (t) => {
  const capability = Buffer.from('0100000200202080000000000000000000000000', 'hex')
  const path = `${'long/'.repeat(40)}name`
  const [first] = read(buildTar([{ path, xattrs: { 'security.capability': capability } }]))
  t.is(first?.entry.path, path)
  t.deepEqual(Buffer.from(first?.entry.xattrs.get('security.capability') ?? []), capability)
  const header = Buffer.from(tarHeader({ path: 'a_b' }))
  header[1] = 0xff
  writeChecksum(header)
  t.is(read(Buffer.concat([header, tarEnd()]))[0]?.entry.path, 'a\u00ffb')
})

test('IDs and times that do not fit in a ustar header are preserved', (t) => {
  const member = { path: 'file', uid: 2_097_152, gid: 1_000_660_000, modifiedSeconds: -86_400 }
  const input = buildTar([member])
  t.like(read(input)[0]?.entry, { uid: member.uid, gid: member.gid })
  const listing = execFileSync('tar', ['--numeric-owner', '--utc', '-tvf', '-'], { input })
  t.regex(String(listing), / 2097152\/1000660000 +0 1969-12-31 00:00 file/)
})

test('base-256 numbers are read, and rejected if negative or too large', (t) => {
  t.is(read(archiveWithUid([0x80, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff]))[0]?.entry.uid, 0x7fff_ffff)
  t.regex(
    errorMessage(archiveWithUid([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff])),
    /out of range/,
  )
  t.regex(
    errorMessage(archiveWithUid([0x80, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff])),
    /out of range/,
  )
})

test('malformed archives are rejected with a reason', (t) => {
  const good = buildTar([{ path: 'file', content: 'content' }])
  const damaged = Buffer.from(good)
  damaged[0] = 0x41
  t.regex(errorMessage(damaged), /checksum/)
  t.regex(errorMessage(good.subarray(0, 700)), /truncated/)
  t.regex(errorMessage(good.subarray(0, 100)), /truncated/)
  t.regex(errorMessage(Buffer.from('hello '.repeat(200))), /not a tar archive/)
  t.regex(errorMessage(new Uint8Array()), /not a tar/)
  t.regex(errorMessage(archiveWithMetadata('x', '9999999999 path=a\n')), /PAX/)
  t.regex(errorMessage(archiveWithMetadata('x', '11 path=a\nxx')), /PAX/)
  t.regex(errorMessage(archiveWithMetadata('x', '10 path=a\0')), /PAX/)
  t.regex(errorMessage(archiveWithMetadata('x', '13 path=a\0bc\n')), /NUL/)
  t.regex(errorMessage(archiveWithMetadata('x', '12 size=-44\n')), /size/)
  t.regex(errorMessage(archiveWithMetadata('V', '')), /not supported/)
  t.regex(
    errorMessage(Buffer.concat(Array.from({ length: 9 }, () => extensionEntry('L', 'a')))),
    /too many/,
  )
})

test('a metadata header that claims more than 1 MiB is rejected before it is read', (t) => {
  const header = Buffer.from(tarHeader({ path: 'h', sizeBytes: (1 << 20) + 1 }))
  header.write('x', 156)
  writeChecksum(header)
  const reader = new TarReader({ maxEntries: 1 })
  t.throws(() => [...reader.push(header)], { message: /invalid size/ })
})

test('holes count as content, so a small archive cannot fill a disk', (t) => {
  const size = '36 GNU.sparse.size=9007199254740991\n'
  t.throws(() => read(archiveWithMetadata('x', size)), { code: 'RESOURCE_EXHAUSTED' })
})

test('the number of entries is limited', (t) => {
  const members = Array.from({ length: 4 }, (_, index): Member => ({ path: `f${index}` }))
  t.is(read(buildTar(members), 512, 4).length, 4)
  t.throws(() => read(buildTar(members), 512, 3), { message: /more than 3 entries/ })
})

test('an empty archive of two zero blocks is an empty layer', (t) => {
  t.deepEqual(read(Buffer.alloc(1024)), [])
})

function archiveWithUid(bytes: readonly number[]): Buffer {
  const header = Buffer.from(tarHeader({ path: 'a' }))
  header.set(bytes, 108)
  writeChecksum(header)
  return Buffer.concat([header, tarEnd()])
}

/** Builds a metadata member of type `flag`, followed by an ordinary file. */
function archiveWithMetadata(flag: string, body: string): Buffer {
  return Buffer.concat([extensionEntry(flag, body), tarHeader({ path: 'after' }), tarEnd()])
}

test('a file that only starts with zeros is not an empty archive', (t) => {
  t.deepEqual(read(Buffer.alloc(10_240)), [])
  const diskImage = Buffer.concat([Buffer.alloc(1024), Buffer.from('superblock')])
  for (const file of [diskImage, Buffer.alloc(17 * 2 ** 20)]) {
    t.throws(() => read(file), { message: /not a tar archive/ })
  }
})
