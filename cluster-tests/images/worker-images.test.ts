/** Checks what a worker may and may not do with the swarm's images. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { dockerArchive, buildTar } from '../../src/image/testing/image-fixtures.ts'
import { rejectionOf } from '../../src/image/testing/store-helpers.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { openImageStoreAs } from '../harness/image-peer.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const directory = mkdtempSync(join(tmpdir(), 'skein-other-'))
test.after.always(() => rmSync(directory, { recursive: true }))

/** Loads an image that differs from the demo image. By default it gets the demo image's name. */
async function loadOtherImage(daemon: Daemon, name = IMAGE): Promise<string> {
  const path = join(directory, 'other.tar')
  writeFileSync(path, dockerArchive([name], [buildTar([{ path: 'other', content: 'x' }])]))
  return await skeinOk(daemon, 'image', 'load', '--input', path)
}

async function digestOn(daemon: Daemon, name = IMAGE): Promise<string> {
  const inspected = (await api(daemon.socket, 'GET', `/images/${name}/json`)) as {
    readonly RepoDigests: readonly string[]
  }
  return inspected.RepoDigests[0]?.split('@')[1] ?? ''
}

async function serviceImage(daemon: Daemon, service: string): Promise<string> {
  const inspected = (await api(daemon.socket, 'GET', `/services/${service}`)) as {
    readonly Spec: { readonly TaskTemplate: { readonly ContainerSpec: { readonly Image: string } } }
  }
  return inspected.Spec.TaskTemplate.ContainerSpec.Image
}

const CREATE = ['service', 'create', '--detach', '--mode', 'global', '--name']

testRequiring('docker').serial(
  "a manager's image takes precedence over a worker's image with the same name",
  async (t) => {
    await using swarm = new TestSwarm(3, 93)
    const [first, second, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.start()
    await swarm.form(2)
    t.is(await loadOtherImage(worker), `Loaded image: ${IMAGE}`)
    const constraint = ['--constraint', 'node.role==nobody']
    for (const [name, command] of [
      ['a', skein],
      ['b', docker],
    ] as const) {
      const result = await command(second, ...CREATE, name, ...constraint, IMAGE)
      t.is(result.code, 0, result.stderr)
      t.regex(
        result.stderr,
        /image hello:1 comes from node n3: no manager has an image with this name/,
      )
      t.is(await serviceImage(second, name), `${IMAGE}@${await digestOn(worker)}`)
    }

    await swarm.loadImage(first)
    t.regex(
      await loadOtherImage(worker),
      /^hello:1: a manager has a different image with this name/,
    )
    const created = await docker(second, ...CREATE, 'web', IMAGE)
    t.is(created.stderr, '')
    t.is(await serviceImage(second, 'web'), `${IMAGE}@${await digestOn(first)}`)
    await swarm.untilRunning(second, 3)

    await skeinOk(second, 'node', 'promote', 'n3')
    await until(
      'the worker to be a manager',
      async () => (await skein(worker, 'node', 'ls')).code === 0,
    )
    const changed = await skein(worker, 'service', 'update', '--detach', '--image', IMAGE, 'a')
    t.is(changed.stderr, '')
    t.is(await serviceImage(first, 'a'), `${IMAGE}@${await digestOn(first)}`)
  },
)

test.serial('a worker can fetch only the images of its own tasks', async (t) => {
  await using swarm = new TestSwarm(2, 94)
  const [first, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage(first)
  await loadOtherImage(first, 'secret:1')
  await skeinOk(first, ...CREATE, 'web', IMAGE)
  await swarm.untilRunning(first, 2)
  await worker.kill('SIGTERM')

  await using cleanup = new AsyncDisposableStack()
  const images = await openImageStoreAs(worker, cleanup)
  const [web, secret] = [await digestOn(first), await digestOn(first, 'secret:1')]
  t.is((await images.ensure(`web@${web}`)).digest, web)
  t.regex(
    (await rejectionOf(images.ensure(`secret@${secret}`))).message,
    /may only fetch the images of its own tasks/,
  )
})
