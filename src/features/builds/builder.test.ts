import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import test from 'ava'
import { buildTar, stream, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import type { Member } from '../../image/testing/image-fixtures.ts'
import { readHostLimits } from '../../runtime/oci/host-limits.ts'
import { copyToBuildah, type BaseImage } from './base-images.ts'
import type { Buildah } from './buildah/buildah.ts'
import { findFile, hashFiles, matchFiles, unpackContext } from './build-context.ts'
import { ulimitArguments } from './buildah/build-arguments.ts'

test('RUN steps get no higher resource limits than the daemon may grant', (t) => {
  const hard = new Map(Object.entries({ RLIMIT_NOFILE: 8192, RLIMIT_NPROC: 500, RLIMIT_CORE: 0 }))
  const host = {
    ...readHostLimits(),
    hard,
    isInUserNamespace: false,
    capabilities: new Set<string>(),
  }
  const core = [{ Name: 'core', Soft: -1, Hard: -1 }]
  t.deepEqual(ulimitArguments(core, host), [
    '--ulimit=nofile=8192:8192',
    '--ulimit=nproc=500:500',
    '--ulimit=core=0:0',
  ])
  t.deepEqual(ulimitArguments(core, { ...host, capabilities: new Set(['CAP_SYS_RESOURCE']) }), [
    '--ulimit=nofile=1048576:1048576',
    '--ulimit=nproc=500:500',
    '--ulimit=core=-1:-1',
  ])
})

const OPTIONS = { dockerfile: undefined, bytesMax: 1024 ** 2, signal: new AbortController().signal }
const DOCKERFILE: Member = { path: 'Dockerfile', content: 'FROM a' }

test('a context may be compressed, and loses only the ignored Dockerfile and ignore file', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([
    DOCKERFILE,
    { path: '.dockerignore', content: '*' },
    { path: 'sent', content: '' },
  ])
  for (const [index, archive] of [tar, gzipSync(tar), zstdCompressSync(tar)].entries()) {
    const context = await unpackContext(
      stream(archive),
      join(directory.path, String(index)),
      OPTIONS,
    )
    t.is(context.dockerfile, 'FROM a')
    t.deepEqual(await readdir(context.directory), ['sent'])
  }
})

test('a context may end without padding after its last file', async (t) => {
  await using directory = await temporaryDirectory()
  const archive = buildTar([DOCKERFILE]).subarray(0, 512 + 'FROM a'.length)
  t.is((await unpackContext(stream(archive), directory.path, OPTIONS)).dockerfile, 'FROM a')
})

test('a context that is too large, is damaged or has no Dockerfile of its own is refused', async (t) => {
  await using directory = await temporaryDirectory()
  const large = buildTar([DOCKERFILE, { path: 'large', content: Buffer.alloc(OPTIONS.bytesMax) }])
  const cases = [
    [gzipSync(large), /build context: larger than the limit of 1 MiB; .*\.dockerignore/],
    [large.subarray(0, 4000), /build context: larger than the limit/],
    [large.subarray(0, 515), /^build context: tar/],
    [
      buildTar([{ path: 'Dockerfile', type: 'symlink', linkPath: import.meta.filename }]),
      /no file named "Dockerfile"/,
    ],
  ] as const
  for (const [index, [archive, message]] of cases.entries()) {
    await t.throwsAsync(
      unpackContext(stream(archive), join(directory.path, String(index)), OPTIONS),
      { message },
    )
  }
})

test('a link in the context is resolved inside the context', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([
    DOCKERFILE,
    { path: 'inside', type: 'symlink', linkPath: '/Dockerfile' },
    { path: 'outside', type: 'symlink', linkPath: import.meta.filename },
  ])
  const context = await unpackContext(stream(tar), directory.path, OPTIONS)
  const found = await Promise.all(
    ['inside', 'outside', '..'].map((path) => findFile(context, path)),
  )
  t.deepEqual(found, ['Dockerfile', undefined, '.'])
})

test('the hash of mounted files depends on their contents, but not on their times or other files', async (t) => {
  await using directory = await temporaryDirectory()
  const hashOf = async (content: string, modifiedSeconds: number): Promise<string> => {
    const name = `${content}${modifiedSeconds}`
    const tar = buildTar([
      DOCKERFILE,
      { path: 'src/a', content, modifiedSeconds },
      { path: name, content },
    ])
    return await hashFiles(
      await unpackContext(stream(tar), join(directory.path, name), OPTIONS),
      'src',
    )
  }
  const original = await hashOf('x', 1)
  t.is(await hashOf('x', 2), original)
  t.not(await hashOf('y', 1), original)
})

test('a pattern matches hidden files and follows links only inside the context', async (t) => {
  await using directory = await temporaryDirectory()
  const tar = buildTar([
    DOCKERFILE,
    ...['a/.b', 'a/c', '#d', '!e'].map((path) => ({ path })),
    { path: 'inside', type: 'symlink', linkPath: '/a' },
    { path: 'outside', type: 'symlink', linkPath: import.meta.dirname },
  ])
  const context = await unpackContext(stream(tar), directory.path, OPTIONS)
  const counts = { '.': 1, 'a/*': 2, '*/[b-c]': 2, '#*': 1, '!?': 1, 'x*': 0, 'outside/*': 0 }
  for (const [pattern, count] of Object.entries(counts)) {
    t.is((await matchFiles(context, pattern)).length, count, pattern)
  }
})

test('a base image can be prepared again after an attempt that filled the disk', async (t) => {
  await using work = await temporaryDirectory()
  const directory = join(work.path, 'base')
  await mkdir(directory)
  await writeFile(join(directory, 'partial layer'), '')
  let offered: string[] = []
  const buildah = { run: async () => void (offered = await readdir(directory)) }
  const image = { id: 'config', config: Buffer.from('{}'), layers: [] }
  const options = { directory, signal: OPTIONS.signal }
  await copyToBuildah(buildah as unknown as Buildah, image as unknown as BaseImage, options)
  t.deepEqual(offered.toSorted(), ['config', 'manifest.json', 'policy.json'])
})
