/** Runs both kinds of WebAssembly image on a manager and a worker. */
import { join } from 'node:path'
import { writeFileSync } from 'node:fs'
import test from 'ava'
import { api, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testUnless } from '../../src/base/testing/needs.ts'
import { addWasmArtifact, archiveOf } from '../../src/image/testing/wasm-images.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { EMPTY_COMPONENT, TEST_MODULE } from '../../src/runtime/testing/wasm-module.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { wasmImageArchive } from '../harness/wasm.ts'

const missing = await findMissingContainerSupport()
const withSwarm = testUnless(missing).serial
const swarm = new TestSwarm(2, 144)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
const Labels = { 'skein.runtime': 'wasm' }

test.before(async () => {
  if (missing !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await swarm.tolerateSlowStarts()
  const archives = [
    wasmImageArchive('ordinary:1'),
    archiveOf('artifact:1', (layout) => addWasmArtifact(layout, TEST_MODULE)),
    archiveOf('component:1', (layout) => addWasmArtifact(layout, EMPTY_COMPONENT, 'wasip2')),
  ]
  const loads = archives.map((archive, index) => {
    const path = join(swarm.directory, `${index}.tar`)
    writeFileSync(path, archive)
    return skeinOk(manager, 'image', 'load', '--input', path)
  })
  await Promise.all([...loads, swarm.loadImage()])
})

test.after.always(() => swarm[Symbol.asyncDispose]())

function create(ContainerSpec: object, spec: object): Promise<unknown> {
  return api(manager.socket, 'POST', '/services/create', {
    TaskTemplate: { ContainerSpec },
    ...spec,
  })
}

withSwarm('both kinds of image run as jobs on every node', async (t) => {
  const runs = ['ordinary', 'artifact'].map(async (Name) => {
    const container = {
      Image: `${Name}:1`,
      Args: ['print-variable', 'NODE'],
      Env: ['NODE={{.Node.ID}}'],
    }
    await create(container, { Name, Labels, Mode: { GlobalJob: {} } })
    await until(`${Name} to complete twice`, async () => {
      const path = `/tasks?filters=${encodeURIComponent(JSON.stringify({ service: [Name] }))}`
      const tasks = (await api(manager.socket, 'GET', path)) as { Status: { State: string } }[]
      return tasks.filter(({ Status }) => Status.State === 'complete').length === 2
    })
    return (await skeinOk(manager, 'service', 'logs', '--raw', Name)).split('\n').toSorted()
  })
  const ids = (await swarm.nodes(manager)).map(({ ID }) => ID).toSorted()
  t.deepEqual(await Promise.all(runs), [ids, ids])
})

withSwarm('a service that could never run is refused with the fix', async (t) => {
  const Image = 'ordinary:1'
  for (const [container, spec, message] of [
    [{ Image }, {}, /is a WebAssembly image; run it with the service label skein.runtime=wasm/],
    [{ Image: IMAGE }, { Labels }, /is not a WebAssembly image; remove the service label/],
    [{ Image: 'component:1' }, { Labels }, /is a WebAssembly component/],
    [
      { Image },
      { Labels, EndpointSpec: { Ports: [{ TargetPort: 80 }] } },
      /cannot open sockets; remove its published/,
    ],
    [{ Image, Healthcheck: { Test: ['CMD', 'true'] } }, { Labels }, /remove its health check/],
  ] as const) {
    await t.throwsAsync(create(container, spec), { message })
  }
  await create({ Image }, { Name: 'none', Labels, Mode: { Replicated: { Replicas: 0 } } })
  const { stderr } = await skein(
    manager,
    'service',
    'update',
    '--label-rm',
    'skein.runtime',
    'none',
  )
  t.regex(stderr, /run it with the service label skein.runtime=wasm/)
})

withSwarm('a standalone container needs --runtime wasm, and returns its exit code', async (t) => {
  const wasm = ['run', '--rm', '--network', 'none', '--runtime', 'wasm']
  const [implied, native, run] = await Promise.all([
    skein(manager, 'run', 'artifact:1'),
    skein(manager, ...wasm, IMAGE),
    skein(manager, ...wasm, 'artifact:1', 'print', 'hello', 'exit', '3'),
  ])
  t.regex(implied.stderr, /is a WebAssembly image; run it with --runtime wasm/)
  t.regex(native.stderr, /is not a WebAssembly image; remove --runtime wasm/)
  t.like(run, { code: 3, stdout: 'hello\n', stderr: '' })
})

withSwarm('a task is adopted after its daemon was killed, and stops on request', async (t) => {
  const Placement = { Constraints: ['node.role==worker'] }
  await create(
    {},
    { Name: 'idle', Labels, TaskTemplate: { ContainerSpec: { Image: 'ordinary:1' }, Placement } },
  )
  const [before] = await swarm.untilRunning(manager, 1)
  await worker.kill('SIGKILL')
  await worker.start()
  await until(
    'the log',
    async () => (await skeinOk(manager, 'service', 'logs', '--raw', 'idle')) === 'up',
  )
  t.deepEqual(swarm.containerPids([worker]), [before?.Status.ContainerStatus?.PID])
  await skeinOk(
    manager,
    'service',
    'update',
    '--detach',
    '--label-add=skein.download-first=off',
    '--constraint-add',
    'node.role==manager',
    'idle',
  )
  const stopped = await until('the task to stop', async () => {
    const tasks = await swarm.tasks(manager)
    return tasks.find(({ ID, Status }) => ID === before?.ID && Status.State === 'shutdown')
  })
  t.is(stopped.Status.ContainerStatus?.ExitCode, 143)
})
