/** Checks where builds get their base images from, and what they inherit from them. */
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { PASSWORD, USER, startRegistry } from '../harness/registry.ts'
import { TestSwarm } from '../harness/swarm.ts'
import { docker, dockerOk, inspect, loadBase, runIn, sourceFolder } from '../builds/fixture.ts'

const test = testRequiring(
  'root',
  'overlays',
  'busybox',
  'buildah',
  'docker',
  'docker-registry',
).serial

const REGISTRY = '127.213.0.9:5000'

test('a manager builds on an image that only another node has, and a worker says why it cannot', async (t) => {
  await using swarm = new TestSwarm(3, 214)
  await swarm.start()
  await swarm.form(2)
  const [first, second, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  await loadBase(first, 'base:1')
  const parent =
    'FROM base:1\nHEALTHCHECK CMD true\nONBUILD COPY name /name\nONBUILD RUN cat /name > /copy'
  await dockerOk(
    first,
    'build',
    '-t',
    'ghcr.example/shop/parent:1',
    sourceFolder(first, { Dockerfile: parent }),
  )

  const child = sourceFolder(first, {
    Dockerfile: 'FROM ghcr.example/shop/parent:1\nENV A=1',
    name: 'child',
  })
  await dockerOk(second, 'build', '-t', 'child', child)
  t.is(await runIn(second, 'child', 'cat /copy'), 'child')
  t.deepEqual((await inspect(second, 'child')).Config.Healthcheck?.Test, ['CMD-SHELL', 'true'])

  const { output } = await docker(worker, 'build', child)
  t.regex(
    output,
    /Dockerfile line 1: .*worker.*; build on a manager, or load or pull the image on this node/,
  )
})

test("a base image comes from a registry with the client's credentials, and --pull updates it", async (t) => {
  await using swarm = new TestSwarm(2, 213, [{}, { env: { SKEIN_OFFLINE: 'false' } }])
  await using _registry = await startRegistry(join(swarm.directory, 'registry'), REGISTRY)
  await swarm.start()
  const [publisher, node] = [swarm.node(0), swarm.node(1)]
  const config = ['--config', join(swarm.directory, 'docker')]
  await dockerOk(publisher, ...config, 'login', '-u', USER, '-p', PASSWORD, REGISTRY)
  await loadBase(publisher, 'base:1')
  const name = `${REGISTRY}/private:1`
  const publish = async (version: string): Promise<void> => {
    await dockerOk(
      publisher,
      'build',
      '-t',
      name,
      sourceFolder(publisher, { Dockerfile: 'FROM base:1\nCOPY version /', version }),
    )
    await dockerOk(publisher, ...config, 'push', name)
  }
  const folder = sourceFolder(node, { Dockerfile: `FROM ${name}\nRUN cat /version > /seen` })
  const build = async (...options: string[]): Promise<string> => {
    await dockerOk(node, ...config, 'build', '-t', 'app', ...options, folder)
    return await runIn(node, 'app', 'cat /seen')
  }

  await publish('old')
  t.regex((await docker(node, 'build', folder)).output, /Dockerfile line 1: .*login/)
  t.is(await build(), 'old')
  await publish('new')
  t.is(await build(), 'old')
  t.is(await build('--pull'), 'new')

  const own = sourceFolder(node, { Dockerfile: 'FROM app' })
  t.regex(await dockerOk(node, 'build', '--pull', own), /\[Warning\] app is not pulled: .* built/)
})
