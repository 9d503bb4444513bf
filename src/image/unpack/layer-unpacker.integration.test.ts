import { execFileSync } from 'node:child_process'
import { existsSync, lstatSync, mkdirSync, readFileSync, readdirSync, readlinkSync } from 'node:fs'
import { chown, readdir, writeFile } from 'node:fs/promises'
import { constants, gzipSync, zstdCompressSync } from 'node:zlib'
import test from 'ava'
import koffi from 'koffi'
import { systemClock } from '../../base/clock.ts'
import { isSwarmError } from '../../base/errors.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { sha256, type Digest } from '../oci/digest.ts'
import { stream, buildTar, temporaryDirectory, type Member } from '../testing/image-fixtures.ts'
import { startUnpacking } from '../testing/unpack-child.ts'
import { DEFAULT_UNPACK_LIMITS, unpackLayer, type UnpackLimits } from './layer-unpacker.ts'
import type { UnpackReport, UnpackSummary } from './protocol.ts'

/** Declares a test that needs chroot, chown and mknod. */
const rootTest = testRequiring('root').serial
/**
 * Declares a test that needs overlayfs whiteouts. On hosts without them, the unpacker keeps the
 * `.wh.` files.
 */
const whiteoutTest = testRequiring('root', 'mounts').serial

const NEVER_ABORTED = new AbortController().signal
const getXattr = koffi
  .load(null)
  .func('intptr_t lgetxattr(const char *path, const char *name, void *value, size_t size)')

function readXattr(path: string, name: string): Buffer | undefined {
  const value = Buffer.alloc(256)
  const size: unknown = getXattr(path, name, value, value.length)
  return typeof size === 'number' && size >= 0 ? value.subarray(0, size) : undefined
}

interface Outcome {
  readonly root: string
  readonly summary?: UnpackSummary
  readonly error?: { readonly code: string; readonly message: string }
}

/** Unpacks into `<directory>/outer/root`, so that any escape shows up in `outer`. */
async function unpack(
  directory: string,
  blob: Uint8Array,
  options: {
    readonly tar?: Uint8Array
    readonly limits?: Partial<UnpackLimits>
    readonly diffId?: Digest
    readonly digest?: Digest
    readonly signal?: AbortSignal
  } = {},
): Promise<Outcome> {
  const root = `${directory}/outer/root`
  mkdirSync(root, { recursive: true })
  const source = {
    digest: options.digest ?? sha256(blob),
    diffId: options.diffId ?? sha256(options.tar ?? blob),
    read: () => stream(blob),
  }
  const limits = { ...DEFAULT_UNPACK_LIMITS, ...options.limits }
  const indexDirectory = `${directory}/description`
  mkdirSync(indexDirectory)
  const target = { directory: root, indexDirectory, limits }
  try {
    const summary = await unpackLayer(systemClock, source, target, options.signal ?? NEVER_ABORTED)
    return { root, summary }
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return { root, error: { code: error.code, message: error.message } }
  }
}

/** Lists the names, modes, owners, link targets, link counts and times of a tree. */
function listTree(path: string): string {
  const format = '%p %M %U:%G %l %n %T@\\n'
  const command = `cd ${path} && find . -printf '${format}' | LC_ALL=C sort`
  return execFileSync('sh', ['-c', command], { encoding: 'utf8' })
}

rootTest('a tree packed by the system tar is unpacked identically', async (t) => {
  await using directory = await temporaryDirectory()
  const source = `${directory.path}/source`
  mkdirSync(`${source}/usr/bin`, { recursive: true })
  await writeFile(`${source}/usr/bin/tool`, 'tool', { mode: 0o4755 })
  await writeFile(`${source}/etc`, 'secret', { mode: 0o640 })
  await chown(`${source}/etc`, 123, 456)
  execFileSync('sh', [
    '-c',
    `cd ${source} && ln -s usr/bin bin && ln usr/bin/tool usr/bin/alias && mkfifo pipe &&
     chmod 4755 usr/bin/tool && chmod 1777 usr && printf '\\303\\277' > "$(printf 'b\\377d')" &&
     find . -depth -exec touch -h -d 2001-02-03T04:05:06.25 {} +`,
  ])
  const packed = execFileSync('tar', ['--format=pax', '-C', source, '-cf', '-', '.'])
  const { root, summary, error } = await unpack(directory.path, packed)
  t.is(error, undefined)
  t.is(summary?.entries, 9)
  t.is(listTree(root), listTree(source))
  t.is(readFileSync(`${root}/usr/bin/alias`, 'utf8'), 'tool')
})

whiteoutTest('whiteouts are converted for overlayfs and hide lower layers only', async (t) => {
  await using directory = await temporaryDirectory()
  const { root, error } = await unpack(
    directory.path,
    buildTar([
      { path: 'a/.wh.gone' },
      { path: 'opaque/', type: 'directory' },
      { path: 'opaque/.wh..wh..opq' },
      { path: 'opaque/kept', content: 'kept' },
      { path: '.wh..wh.plnk', content: 'aufs' },
      { path: 'same', content: 'this layer' },
      { path: '.wh.same' },
      { path: '.wh.again' },
      { path: 'again/', type: 'directory' },
      { path: 'dir/file', content: 'x' },
      { path: '.wh.dir' },
    ]),
  )
  t.is(error, undefined)
  const whiteout = lstatSync(`${root}/a/gone`)
  t.true(whiteout.isCharacterDevice())
  t.is(whiteout.rdev, 0)
  t.deepEqual(readXattr(`${root}/opaque`, 'trusted.overlay.opaque'), Buffer.from('y'))
  t.is(readFileSync(`${root}/opaque/kept`, 'utf8'), 'kept')
  t.is(readFileSync(`${root}/same`, 'utf8'), 'this layer')
  t.deepEqual(readXattr(`${root}/again`, 'trusted.overlay.opaque'), Buffer.from('y'))
  t.deepEqual(readXattr(`${root}/dir`, 'trusted.overlay.opaque'), Buffer.from('y'))
  t.is(readFileSync(`${root}/dir/file`, 'utf8'), 'x')
  t.deepEqual(readdirSync(root).toSorted(), ['a', 'again', 'dir', 'opaque', 'same'])
})

rootTest('capabilities and user attributes are kept, trusted ones are not', async (t) => {
  await using directory = await temporaryDirectory()
  const capability = Buffer.from('0100000200040000000000000000000000000000', 'hex')
  const { root, summary } = await unpack(
    directory.path,
    buildTar([
      {
        path: 'ping',
        mode: 0o755,
        uid: 7,
        content: 'program',
        xattrs: {
          'security.capability': capability,
          'user.note': Buffer.from([0, 255, 1]),
          'user.overlay.opaque': Buffer.from('y'),
          'trusted.overlay.opaque': Buffer.from('y'),
          'security.selinux': Buffer.from('label'),
        },
      },
    ]),
  )
  t.deepEqual(readXattr(`${root}/ping`, 'security.capability'), capability)
  t.deepEqual(readXattr(`${root}/ping`, 'user.note'), Buffer.from([0, 255, 1]))
  t.is(readXattr(`${root}/ping`, 'trusted.overlay.opaque'), undefined)
  t.is(readXattr(`${root}/ping`, 'user.overlay.opaque'), undefined)
  t.is(summary?.skippedXattrs, 3)
})

rootTest('an attribute that is too large for the filesystem is skipped', async (t) => {
  await using directory = await temporaryDirectory()
  const xattrs = { 'user.large': Buffer.alloc(60_000, 'x') }
  const { root, error } = await unpack(
    directory.path,
    buildTar([{ path: 'f', content: 'x', xattrs }]),
  )
  t.is(error, undefined)
  t.is(readFileSync(`${root}/f`, 'utf8'), 'x')
})

const link = (path: string, linkPath: string): Member => ({ path, type: 'symlink', linkPath })
const hardLink = (path: string, linkPath: string): Member => ({ path, type: 'hardlink', linkPath })

/** Hostile layers, each with the path that must end up inside the root or the expected error. */
const ATTACKS: Readonly<
  Record<string, { members: readonly Member[]; inside?: string; expectedError?: RegExp }>
> = {
  'traverses upwards with ..': {
    members: [{ path: '../../escaped', content: 'x' }],
    inside: 'escaped',
  },
  'has an absolute path': {
    members: [{ path: '/abs/escaped', content: 'x' }],
    inside: 'abs/escaped',
  },
  'writes through an absolute symbolic link': {
    members: [link('out', '/'), { path: 'out/escaped', content: 'x' }],
    inside: 'escaped',
  },
  'writes through a symbolic link to a parent directory': {
    members: [link('out', '../../..'), { path: 'out/escaped', content: 'x' }],
    inside: 'escaped',
  },
  'writes through a file symbolic link': {
    members: [link('target', '../escaped'), { path: 'target', content: 'x' }],
    inside: 'target',
  },
  'hard-links to a host file': {
    members: [hardLink('passwd', '/etc/passwd')],
    expectedError: /hard link target .* does not exist/,
  },
  'chains symbolic links and a hard link': {
    members: [
      link('a', '..'),
      link('b', 'a/../..'),
      hardLink('stolen', 'b/etc/passwd'),
      { path: 'stolen', content: 'x' },
    ],
    expectedError: /does not exist/,
  },
  'loops symbolic links': {
    members: [link('a', 'b'), link('b', 'a'), { path: 'a/file', content: 'x' }],
    expectedError: /too many symbolic links/,
  },
  'has an empty whiteout': { members: [{ path: 'd/.wh.' }], expectedError: /does not name a file/ },
  'has a whiteout of .': { members: [{ path: '.wh..' }], expectedError: /does not name a file/ },
  'has a whiteout of ..': {
    members: [{ path: 'd/.wh...' }],
    expectedError: /does not name a file/,
  },
  'hides the root': { members: [{ path: '../.wh.root' }], inside: 'root' },
  'links to itself': {
    members: [{ path: 'f', content: 'x' }, hardLink('f', 'f')],
    expectedError: /points to itself/,
  },
  'hard-links to a directory': {
    members: [{ path: 'd', type: 'directory' }, hardLink('e', 'd')],
    expectedError: /is a directory/,
  },
  'replaces the root': { members: [link('.', '/etc')], expectedError: /root is not a directory/ },
  'uses a file as parent': {
    members: [
      { path: 'f', content: 'x' },
      { path: 'f/g', content: 'x' },
    ],
    expectedError: /is not a directory/,
  },
  'has a component that is too long': {
    members: [{ path: 'n'.repeat(256), content: 'x' }],
    expectedError: /longer than 255/,
  },
  'has a path that is too long': {
    members: [{ path: 'n/'.repeat(2100), content: 'x' }],
    expectedError: /longer than 4096/,
  },
}

for (const [name, attack] of Object.entries(ATTACKS)) {
  const hidesFiles = attack.members.some(({ path }) => path.includes('.wh.'))
  const privilegedTest = hidesFiles ? whiteoutTest : rootTest
  privilegedTest(`a layer that ${name} cannot escape its directory`, async (t) => {
    await using directory = await temporaryDirectory()
    const { root, error } = await unpack(directory.path, buildTar(attack.members))
    t.deepEqual(await readdir(`${directory.path}/outer`), ['root'])
    t.false(existsSync('/escaped') || existsSync('/abs'))
    if (attack.expectedError !== undefined) {
      t.is(error?.code, 'INVALID_ARGUMENT')
      t.regex(error?.message ?? '', attack.expectedError)
    } else {
      t.is(error, undefined)
      t.truthy(lstatSync(`${root}/${attack.inside ?? ''}`, { throwIfNoEntry: false }))
    }
  })

  test.serial(`without root, a layer that ${name} cannot escape its directory`, async (t) => {
    await using directory = await temporaryDirectory()
    const root = `${directory.path}/outer/root`
    mkdirSync(root, { recursive: true })
    const report = await unpackAsUser(root, buildTar(attack.members))
    t.deepEqual(await readdir(`${directory.path}/outer`), ['root'])
    t.false(existsSync('/escaped') || existsSync('/abs'))
    if (attack.expectedError === undefined) t.is(report.type, 'done')
    else t.regex(report.type === 'failed' ? report.message : 'done', attack.expectedError)
  })
}

/** Runs the child in user mode, the mode of a rootless daemon. */
async function unpackAsUser(root: string, tar: Uint8Array): Promise<UnpackReport> {
  const child = startUnpacking(root, { maxEntries: 1000, maxBytes: 1 << 20 })
  child.stdin.on('error', () => undefined)
  child.stdin.end(tar)
  let output = ''
  for await (const chunk of child.stdout.setEncoding('utf8')) output += String(chunk)
  return JSON.parse(output) as UnpackReport
}

test('without root, owners and special bits are dropped and the owner can clean up', async (t) => {
  await using directory = await temporaryDirectory()
  const report = await unpackAsUser(
    directory.path,
    buildTar([
      { path: 'locked/', type: 'directory', mode: 0o500, uid: 4711 },
      { path: 'locked/tool', mode: 0o4711, uid: 4711, content: 'x' },
      { path: 'locked/.wh..wh..opq' },
    ]),
  )
  t.is(report.type, 'done')
  const locked = lstatSync(`${directory.path}/locked`)
  t.is(locked.mode & 0o777, 0o700)
  t.is(locked.uid, process.geteuid?.() ?? 0)
  t.is(lstatSync(`${directory.path}/locked/tool`).mode & 0o7777, 0o711)
  t.deepEqual(readXattr(`${directory.path}/locked`, 'user.overlay.opaque'), Buffer.from('y'))
})

rootTest('device nodes and hard links to them are skipped', async (t) => {
  await using directory = await temporaryDirectory()
  const { root, summary } = await unpack(
    directory.path,
    buildTar([
      { path: 'dev/sda', type: 'blockDevice', major: 8, minor: 0 },
      { path: 'dev/mem', type: 'characterDevice', major: 1, minor: 1 },
      hardLink('disk', 'dev/sda'),
      { path: 'pipe', type: 'fifo' },
    ]),
  )
  t.deepEqual(readdirSync(root).toSorted(), ['dev', 'pipe'])
  t.deepEqual(readdirSync(`${root}/dev`), [])
  t.is(summary?.skippedDevices, 3)
})

rootTest('merged directories that are symbolic links are followed', async (t) => {
  await using directory = await temporaryDirectory()
  const { root, error } = await unpack(
    directory.path,
    buildTar([
      link('bin', 'usr/bin'),
      { path: 'bin/sh', content: 'shell' },
      link('lib', '/usr/lib64'),
      { path: 'lib/x/libc', content: 'libc' },
    ]),
  )
  t.is(error, undefined)
  t.is(readFileSync(`${root}/usr/bin/sh`, 'utf8'), 'shell')
  t.is(readFileSync(`${root}/usr/lib64/x/libc`, 'utf8'), 'libc')
  t.is(readlinkSync(`${root}/bin`), 'usr/bin')
})

rootTest('gzip and zstd layers unpack, and a wrong diff_id or digest is rejected', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([{ path: 'f', content: 'x'.repeat(100_000) }])
  for (const [index, blob] of [gzipSync(tar), zstdCompressSync(tar)].entries()) {
    const { root, error } = await unpack(`${directory.path}/${index}`, blob, { tar })
    t.is(error, undefined)
    t.is(readFileSync(`${root}/f`, 'utf8').length, 100_000)
  }
  const other = sha256(Buffer.from('other'))
  const wrongDiff = await unpack(`${directory.path}/d`, gzipSync(tar), { diffId: other })
  t.is(wrongDiff.error?.code, 'INVALID_ARGUMENT')
  t.regex(wrongDiff.error?.message ?? '', /diff_id/)
  const corrupt = await unpack(`${directory.path}/r`, tar, { digest: other })
  t.is(corrupt.error?.code, 'STORAGE_CORRUPT')
  const truncated = await unpack(`${directory.path}/c`, gzipSync(tar).subarray(0, 150), { tar })
  t.is(truncated.error?.code, 'INVALID_ARGUMENT')
  const doubleGzipped = await unpack(`${directory.path}/t`, gzipSync(gzipSync(tar)), {
    tar: gzipSync(tar),
  })
  t.regex(doubleGzipped.error?.message ?? '', /not a tar archive|truncated/)
  const trailing = Buffer.concat([gzipSync(tar), Buffer.from('more')])
  const garbage = await unpack(`${directory.path}/g`, trailing, { tar })
  t.is(garbage.error?.code, 'INVALID_ARGUMENT')
})

rootTest('directories without their own entry are reported as implied', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([
    { path: 'tmp/a/file', content: 'x' },
    { path: 'late/file', content: 'x' },
    { path: 'late', type: 'directory' },
  ])
  const { summary } = await unpack(directory.path, tar)
  t.deepEqual(summary?.impliedDirectories, ['tmp', 'tmp/a'])
})

rootTest('decompression bombs are stopped', async (t) => {
  await using directory = await temporaryDirectory()
  const zeros = buildTar([{ path: 'zeros', content: Buffer.alloc(20 << 20) }])
  for (const [name, blob] of [
    ['gzip', gzipSync(zeros, { level: 9 })],
    ['zstd', zstdCompressSync(zeros)],
  ] as const) {
    const small = { tar: zeros, limits: { maxBytes: 10 << 20 } }
    const bomb = await unpack(`${directory.path}/${name}-bomb`, blob, small)
    t.is(bomb.error?.code, 'RESOURCE_EXHAUSTED', name)
    const { root } = await unpack(`${directory.path}/${name}`, blob, { tar: zeros })
    const { size, blocks } = lstatSync(`${root}/zeros`)
    t.is(size, 20 << 20)
    t.true(blocks < 100, 'zeros use no disk space')
  }
  const limits = { maxBytes: 1000 }
  const large = buildTar([{ path: 'f', content: 'x'.repeat(1001) }])
  t.is((await unpack(`${directory.path}/l`, large, { limits })).error?.code, 'RESOURCE_EXHAUSTED')
  const many = buildTar(['a', 'b', 'c', 'd'].map((path) => ({ path })))
  const tooMany = await unpack(`${directory.path}/m`, many, { limits: { maxEntries: 3 } })
  t.regex(tooMany.error?.message ?? '', /more than 3 entries/)
})

rootTest('a zstd frame that requires a window above 128 MiB is rejected', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = Buffer.alloc(1 << 20)
  const params = { [constants.ZSTD_c_windowLog]: 28, [constants.ZSTD_c_contentSizeFlag]: 0 }
  const blob = zstdCompressSync(tar, { params })
  // Window descriptor byte of the frame header: 2^28.
  const frame = Buffer.from(blob)
  if (((frame[4] ?? 0) & 0x20) === 0) frame[5] = (28 - 10) << 3
  const { error } = await unpack(directory.path, frame, { tar })
  t.is(error?.code, 'INVALID_ARGUMENT')
})

rootTest('aborting stops the child', async (t) => {
  await using directory = await temporaryDirectory()
  const controller = new AbortController()
  const tar = buildTar([{ path: 'f', content: Buffer.alloc(8 << 20) }])
  const outcome = unpack(directory.path, tar, { signal: controller.signal })
  controller.abort()
  t.is((await outcome).error?.code, 'ABORTED')
})

test.serial('an unpacker that cannot start fails only its layer', async (t) => {
  await using directory = await temporaryDirectory()
  const { execPath } = process
  process.execPath = `${directory.path}/removed`
  t.teardown(() => void (process.execPath = execPath))
  const { error } = await unpack(directory.path, Buffer.alloc(1024))
  t.regex(String(error?.message), /cannot start the unpacker: .*ENOENT/)
})
