/**
 * Packs random trees with GNU tar in each of its formats, and checks that our unpacker produces the
 * same tree as `tar -x` and can reproduce the tar. `SKEIN_TREES` sets the number of trees per
 * format.
 */
import { spawnSync } from 'node:child_process'
import {
  closeSync,
  ftruncateSync,
  linkSync,
  lstatSync,
  mkdirSync,
  openSync,
  readFileSync,
  chmodSync,
  lchownSync,
  lutimesSync,
  readdirSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeSync,
} from 'node:fs'
import * as fc from 'fast-check'
import koffi from 'koffi'
import { blockingCalls } from '../../host/files/file-calls.ts'
import { Directory } from '../../host/files/rooted-files.ts'
import { makeNode, setXattr, type SpecialFile } from '../../host/system-calls.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { hashUnpackedLayer } from '../chunks/index-builder.ts'
import { sha256 } from '../oci/digest.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'
import { LayerTar } from './layer-tar.ts'

const TREES = Number(process.env['SKEIN_TREES'] ?? 3)
/** Exit code of the script when a name is too long for the format. */
const TOO_LONG = 3
const PACK_AND_EXTRACT = `
tar --numeric-owner -C source "$@" -cf packed . 2>/dev/null || exit ${TOO_LONG}
tar --numeric-owner --same-owner --xattrs --xattrs-include='*' --warning=no-timestamp -C theirs -xpf packed`
const CAPABILITY = Buffer.from('0100000200200000000000000000000000000000', 'hex')
const XATTRS = ['user.note', 'user.Größe', 'security.capability']

/** The limits of a tar format. */
interface Format {
  readonly options: readonly string[]
  readonly nameBytes: number
  readonly maxId: number
  readonly seconds: { readonly min: number; readonly max: number }
  readonly supportsSpecialFiles: boolean
}

/** Filesystem timestamps range from 1901 to 2446. */
const EXTENDED_LIMITS = {
  maxId: 2 ** 32 - 2,
  seconds: { min: -(2 ** 31), max: 2 ** 34 - 2 ** 31 - 1 },
  supportsSpecialFiles: true,
}
const OCTAL_LIMITS = { maxId: 2 ** 21 - 1, seconds: { min: 0, max: 2 ** 33 - 1 } }
const pax = (...options: readonly string[]): Format => {
  return { ...EXTENDED_LIMITS, options: ['--format=pax', '--xattrs', ...options], nameBytes: 255 }
}
const FORMATS: Readonly<Record<string, Format>> = {
  gnu: { ...EXTENDED_LIMITS, options: ['--format=gnu'], nameBytes: 255 },
  'gnu with holes': { ...EXTENDED_LIMITS, options: ['--format=gnu', '--sparse'], nameBytes: 255 },
  pax: pax(),
  'pax with holes, 0.0': pax('--sparse', '--sparse-version=0.0'),
  'pax with holes, 0.1': pax('--sparse', '--sparse-version=0.1'),
  'pax with holes, 1.0': pax('--sparse', '--sparse-version=1.0'),
  ustar: {
    ...OCTAL_LIMITS,
    options: ['--format=ustar'],
    nameBytes: 40,
    supportsSpecialFiles: true,
  },
  v7: { ...OCTAL_LIMITS, options: ['--format=v7'], nameBytes: 20, supportsSpecialFiles: false },
}

/** Generates a file name as a byte string, which is how `image/` represents all names. */
function byteString(maxLength: number): fc.Arbitrary<string> {
  const byte = fc.integer({ min: 1, max: 255 }).filter((value) => value !== 0x2f)
  return fc
    .oneof(
      {
        weight: 4,
        arbitrary: fc.array(byte, { minLength: 1, maxLength: Math.min(12, maxLength) }),
      },
      { weight: 1, arbitrary: fc.array(byte, { minLength: 1, maxLength, size: 'max' }) },
    )
    .map((bytes) => Buffer.from(bytes).toString('latin1'))
}

function nodeArbitrary({ nameBytes, maxId, seconds, supportsSpecialFiles }: Format) {
  const number = fc.integer({ min: 1, max: 255 })
  const device = fc.constantFrom('characterDevice' as const, 'blockDevice' as const)
  const special = fc.oneof(
    fc.constant<SpecialFile>({ type: 'fifo' }),
    fc
      .tuple(device, number, fc.nat(2 ** 20 - 1))
      .map(([type, major, minor]): SpecialFile => ({ type, major, minor })),
  )
  const piece = fc.record({
    gap: fc.nat(200_000),
    sizeBytes: fc.nat(9_000),
    text: fc.string({ minLength: 1 }),
  })
  const content = fc.record({ pieces: fc.array(piece, { maxLength: 8 }), end: fc.nat(100_000) })
  const kind = fc.oneof(
    { weight: 4, arbitrary: content.map((file) => ({ type: 'file' as const, ...file })) },
    { weight: 3, arbitrary: fc.constant({ type: 'directory' as const }) },
    { weight: 1, arbitrary: byteString(nameBytes).map((to) => ({ type: 'symlink' as const, to })) },
    { weight: 1, arbitrary: fc.nat().map((to) => ({ type: 'hardlink' as const, to })) },
    {
      weight: supportsSpecialFiles ? 1 : 0,
      arbitrary: special.map((node) => ({ type: 'special' as const, node })),
    },
  )
  const attribute = fc.tuple(fc.constantFrom(...XATTRS), fc.uint8Array({ maxLength: 60 }))
  return fc.record({
    parent: fc.nat(),
    name: byteString(nameBytes).filter((name) => !/^(\.\.?$|\.wh\.)/.test(name)),
    kind,
    mode: fc.nat(0o7777),
    uid: fc.nat(maxId),
    gid: fc.nat(maxId),
    seconds: fc.oneof(
      fc.integer(seconds),
      fc.nat(2 ** 31 - 1).map((whole) => whole + 0.125),
    ),
    xattrs: fc.array(attribute, { maxLength: 2 }),
  })
}
type Node = ReturnType<typeof nodeArbitrary> extends fc.Arbitrary<infer T> ? T : never

const joinPath = (root: string, path: string): Buffer => Buffer.from(`${root}/${path}`, 'latin1')

function writeContent(
  path: Buffer,
  { pieces, end }: Extract<Node['kind'], { readonly type: 'file' }>,
): void {
  const file = openSync(path, 'w')
  let position = 0
  for (const { gap, sizeBytes, text } of pieces) {
    const bytes = Buffer.alloc(sizeBytes, text)
    position += gap
    writeSync(file, bytes, 0, bytes.length, position)
    position += bytes.length
  }
  ftruncateSync(file, position + end)
  closeSync(file)
}

/** Creates the tree, skipping duplicate names and paths that are too deep. */
function createTree(root: string, tree: readonly Node[]): void {
  const directories = ['']
  const others: string[] = []
  const created: (readonly [string, Node])[] = []
  for (const node of tree) {
    const parent = directories[node.parent % directories.length] ?? ''
    const path = parent + node.name
    const target = others[node.kind.type === 'hardlink' ? node.kind.to % others.length : 0]
    if (parent.split('/').length > 4 || lstatSync(joinPath(root, path), { throwIfNoEntry: false }))
      continue
    if (node.kind.type === 'hardlink') {
      if (target !== undefined) linkSync(joinPath(root, target), joinPath(root, path))
      continue
    }
    if (node.kind.type === 'directory') mkdirSync(joinPath(root, path))
    else if (node.kind.type === 'symlink')
      symlinkSync(Buffer.from(node.kind.to, 'latin1'), joinPath(root, path))
    else if (node.kind.type === 'special') makeNode(joinPath(root, path), 0o600, node.kind.node)
    else writeContent(joinPath(root, path), node.kind)
    if (node.kind.type === 'directory') directories.push(`${path}/`)
    else others.push(path)
    created.push([path, node])
  }
  for (const [path, node] of created.toReversed()) setAttributes(joinPath(root, path), node)
  // Use a fixed time, because a full-precision timestamp may be rounded either way.
  lutimesSync(root, 1, 1)
}

function setAttributes(path: Buffer, { kind, mode, uid, gid, seconds, xattrs }: Node): void {
  lchownSync(path, uid, gid)
  if (kind.type !== 'symlink') chmodSync(path, mode)
  for (const [name, value] of xattrs) {
    const isCapability = name === 'security.capability'
    if (kind.type !== 'file' && (kind.type !== 'directory' || isCapability)) continue
    setXattr(path, name, isCapability ? CAPABILITY : value)
  }
  // Pass a Date, because a negative number would mean the current time.
  const time = new Date(seconds * 1_000)
  lutimesSync(path, time, time)
}

const getXattr = koffi
  .load(null)
  .func('intptr_t lgetxattr(const void *path, const char *name, void *value, size_t size)')

function formatXattr(path: Buffer, name: string): string {
  const value = Buffer.alloc(100)
  const size = Number(getXattr(Buffer.concat([path, Buffer.of(0)]), name, value, value.length))
  return size < 0 ? '' : `${name}=${value.toString('hex', 0, size)}`
}

/** Lists every observable property of the tree, one line per file. */
function listTree(root: string): string[] {
  const firstNames = new Map<bigint, string>()
  const visit = (path: string): string[] => {
    const fullPath = joinPath(root, path)
    const stat = lstatSync(fullPath, { bigint: true })
    const first = firstNames.get(stat.ino) ?? path
    firstNames.set(stat.ino, first)
    const content = stat.isFile() ? sha256(readFileSync(fullPath)) : ''
    const target = stat.isSymbolicLink() ? readlinkSync(fullPath, 'latin1') : ''
    // Times before 1970 become 1970, as in Docker. Node only keeps other times to about a
    // microsecond.
    const seconds = Math.max(0, Number(stat.mtimeNs / 100_000n) / 10_000)
    const size = stat.isFile() ? stat.size : 0n
    const fields = [stat.mode.toString(8), stat.uid, stat.gid, size, stat.rdev, seconds, content]
    const xattrs = XATTRS.map((name) => formatXattr(fullPath, name))
    const line = [path, ...fields, target, first, ...xattrs].map(String).map(encodeURIComponent)
    const names = stat.isDirectory() ? readdirSync(fullPath, 'latin1').toSorted() : []
    return [
      line.join(' '),
      ...names.flatMap((name) => visit(path === '' ? name : `${path}/${name}`)),
    ]
  }
  return visit('')
}

/** Returns the digest of the reassembled tar, or undefined if the archive overwrote files. */
async function unpack(root: string, tar: Buffer, piece: number): Promise<string | undefined> {
  const limits = { maxEntries: 1_000, maxBytes: 1e9 }
  const metadataFile = openSync(`${root}-rest`, 'w+')
  try {
    const options = { mode: 'overlay', allowDevices: true, ...limits } as const
    await using directory = await Directory.openRoot(root, blockingCalls)
    await using layer = new LayerTar({ root: directory, metadataFile }, options)
    for (let offset = 0; offset < tar.length; offset += piece) {
      await layer.push(tar.subarray(offset, offset + piece))
    }
    const { chunkInfo } = await layer.finish()
    return chunkInfo && hashUnpackedLayer(chunkInfo, metadataFile, root)
  } finally {
    closeSync(metadataFile)
  }
}

for (const [name, format] of Object.entries(FORMATS)) {
  testRequiring('root')(`random trees unpack the same as with tar -x: ${name}`, async (t) => {
    await using directory = await temporaryDirectory()
    let count = 0
    const property = fc.property(
      fc.array(nodeArbitrary(format), { minLength: 1, maxLength: 30 }),
      fc.integer({ min: 1, max: 100_000 }),
      async (tree, piece) => {
        const fullPath = `${directory.path}/${count++}`
        for (const subdirectory of ['source', 'theirs', 'ours'])
          mkdirSync(`${fullPath}/${subdirectory}`, { recursive: true })
        createTree(`${fullPath}/source`, tree)
        const { status, stderr } = spawnSync(
          'sh',
          ['-c', PACK_AND_EXTRACT, 'sh', ...format.options],
          {
            cwd: fullPath,
          },
        )
        fc.pre(status !== TOO_LONG)
        t.is(status, 0, stderr.toString())
        const tar = readFileSync(`${fullPath}/packed`)
        t.is(await unpack(`${fullPath}/ours`, tar, piece), sha256(tar))
        t.deepEqual(listTree(`${fullPath}/ours`), listTree(`${fullPath}/theirs`))
        rmSync(fullPath, { recursive: true })
      },
    )
    await fc.assert(property, { numRuns: TREES, endOnFailure: true })
  })
}
