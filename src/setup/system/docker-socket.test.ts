import { existsSync, readlinkSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { linkDockerSocket, unlinkDockerSocket } from './docker-socket.ts'

test("Docker's socket path links to the API socket until a purge, unless Docker is installed", async (t) => {
  await using directory = await temporaryDirectory()
  const paths = { path: join(directory.path, 'run/docker.sock'), dockerd: undefined }
  const socketPath = join(directory.path, 'skein.sock')
  t.is(await linkDockerSocket(socketPath, paths), undefined)
  t.is(await linkDockerSocket(socketPath, paths), undefined)
  t.is(readlinkSync(paths.path), socketPath)
  await unlinkDockerSocket(join(directory.path, 'other.sock'), paths.path)
  t.is(readlinkSync(paths.path), socketPath, 'purging another node leaves the link')
  await unlinkDockerSocket(socketPath, paths.path)
  t.false(existsSync(paths.path))
  await unlinkDockerSocket(socketPath, paths.path)
})

test("another program's socket and an installed Docker are left alone", async (t) => {
  await using directory = await temporaryDirectory()
  const socketPath = join(directory.path, 'skein.sock')
  const path = join(directory.path, 'docker.sock')
  t.regex(
    (await linkDockerSocket(socketPath, { path, dockerd: '/usr/sbin/dockerd' })) ?? '',
    /installed/,
  )
  t.false(existsSync(path))
  writeFileSync(path, '')
  t.regex(
    (await linkDockerSocket(socketPath, { path, dockerd: undefined })) ?? '',
    /another program/,
  )
  await unlinkDockerSocket(socketPath, path)
  t.true(existsSync(path))
  const link = join(directory.path, 'link.sock')
  symlinkSync(path, link)
  t.regex(
    (await linkDockerSocket(socketPath, { path: link, dockerd: undefined })) ?? '',
    /another program/,
  )
})

test('a dangling link is replaced', async (t) => {
  await using directory = await temporaryDirectory()
  const path = join(directory.path, 'docker.sock')
  symlinkSync('/nowhere/docker.sock', path)
  t.is(
    await linkDockerSocket(join(directory.path, 'skein.sock'), { path, dockerd: undefined }),
    undefined,
  )
  t.is(readlinkSync(path), join(directory.path, 'skein.sock'))
})
