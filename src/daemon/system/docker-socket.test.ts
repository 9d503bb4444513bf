import { existsSync, readlinkSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { linkDockerSocket, unlinkDockerSocket } from './docker-socket.ts'

test("Docker's socket leads to the node's where there is no Docker, until the node is purged", async (t) => {
  await using directory = await temporaryDirectory()
  const place = { path: join(directory.path, 'run/docker.sock'), dockerd: undefined }
  const own = join(directory.path, 'skein.sock')
  t.is(await linkDockerSocket(own, place), undefined)
  t.is(await linkDockerSocket(own, place), undefined)
  t.is(readlinkSync(place.path), own)
  await unlinkDockerSocket(join(directory.path, 'other.sock'), place.path)
  t.is(readlinkSync(place.path), own, 'another node of this host was purged')
  await unlinkDockerSocket(own, place.path)
  t.false(existsSync(place.path))
  await unlinkDockerSocket(own, place.path)
})

test("another program's socket and an installed Docker are left alone", async (t) => {
  await using directory = await temporaryDirectory()
  const own = join(directory.path, 'skein.sock')
  const path = join(directory.path, 'docker.sock')
  t.regex((await linkDockerSocket(own, { path, dockerd: '/usr/sbin/dockerd' })) ?? '', /installed/)
  t.false(existsSync(path))
  writeFileSync(path, '')
  t.regex((await linkDockerSocket(own, { path, dockerd: undefined })) ?? '', /another program/)
  await unlinkDockerSocket(own, path)
  t.true(existsSync(path))
  const link = join(directory.path, 'link.sock')
  symlinkSync(path, link)
  t.regex(
    (await linkDockerSocket(own, { path: link, dockerd: undefined })) ?? '',
    /another program/,
  )
})

test('a link that leads nowhere is replaced', async (t) => {
  await using directory = await temporaryDirectory()
  const path = join(directory.path, 'docker.sock')
  symlinkSync('/nowhere/docker.sock', path)
  t.is(
    await linkDockerSocket(join(directory.path, 'skein.sock'), { path, dockerd: undefined }),
    undefined,
  )
  t.is(readlinkSync(path), join(directory.path, 'skein.sock'))
})
