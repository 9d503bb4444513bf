/**
 * Checks third-party tools that use the Docker socket. Each test makes one tool's calls in the same
 * order and checks the fields that the tool reads. Sources: Traefik `pkg/provider/docker`,
 * Portainer `pkg/snapshot` and its agent's `docker/docker.go`, and the containrrr/shepherd script.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { send } from '../../src/api/testing/client.ts'
import { at } from '../../src/base/assert.ts'
import { firstMissing, testRequiring } from '../../src/base/testing/needs.ts'
import { api, run, until } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const PREREQUISITES = ['docker', 'root', 'mounts', 'namespaces', 'nftables'] as const
const toolTest = testRequiring(...PREREQUISITES).serial

const STACK = `
version: '3.8'
services:
  web:
    image: ${IMAGE}
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro', 'data:/data']
    deploy: { labels: { traefik.enable: 'true' } }
volumes: { data: {} }
`
const COMPOSE_PROJECT = `
version: '3.8'
services:
  web: { image: '${IMAGE}', networks: [back], volumes: ['data:/data'] }
  client:
    image: ${IMAGE}
    command: sh -c 'echo ahoy | tee /data/note; exec serve'
    networks: [back]
    volumes: ['data:/data']
networks: { back: {} }
volumes: { data: {} }
`

const swarm = new TestSwarm(1, 117)
const node = swarm.node(0)

async function ok(...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await docker(node, ...args)
  if (code !== 0) throw new Error(`docker ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  return stdout.trim()
}

function get(path: string, filters?: object): Promise<unknown> {
  const query = filters && `?filters=${encodeURIComponent(JSON.stringify(filters))}`
  return api(node.socket, 'GET', `/v1.44${path}${query ?? ''}`)
}

/**
 * Returns the value at `path` in a response, as a string.
 * @throws if the value is missing or empty
 */
function field(response: unknown, path: string): string {
  const value = path.split('.').reduce((inner, name) => Reflect.get(Object(inner), name), response)
  if (typeof value === 'number' || (typeof value === 'string' && value !== '')) return String(value)
  throw new Error(`no ${path} in ${JSON.stringify(response)}`)
}

function writeFixture(name: string, text: string): string {
  const path = join(swarm.directory, name)
  writeFileSync(path, text)
  return path
}

function untilServed(client: string, address: string): Promise<string> {
  const url = `http://${at(address.split('/'), 0)}`
  return until(`a response from ${url}`, () => ok('exec', client, 'wget', '-qO-', url))
}

async function fetchActions(container: string): Promise<readonly string[]> {
  const filters = encodeURIComponent(
    JSON.stringify({ type: ['container'], container: [container] }),
  )
  const path = `/events?since=1&until=${Date.now() / 1000}&filters=${filters}`
  const lines = (await send(node.socket, { path })).text.split('\n').filter(Boolean)
  const actions = lines.map((line) => field(JSON.parse(line), 'Action'))
  // The tests share containers, and run commands in them.
  return actions.filter((action) => !action.startsWith('exec_'))
}

test.before(async () => {
  if (firstMissing(...PREREQUISITES) !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await ok(
    'stack',
    'deploy',
    '--detach',
    '--compose-file',
    writeFixture('stack.yml', STACK),
    'shop',
  )
  await swarm.untilRunning(node, 1)
})
test.after.always(() => swarm[Symbol.asyncDispose]())

toolTest('Traefik discovers a service and its tasks at reachable addresses', async (t) => {
  const services = await get('/services')
  t.like(services, [
    { Spec: { Labels: { 'traefik.enable': 'true' }, EndpointSpec: { Mode: 'vip' } } },
  ])
  t.true(field(await get('/version'), 'ApiVersion') >= '1.44')
  const networks = await get('/networks', { scope: { swarm: true } })
  t.like(networks, [{ Name: 'ingress' }, { Name: 'shop_default' }])
  const service = { [field(services, '0.ID')]: true }
  const tasks = await get('/tasks', { service, 'desired-state': { running: true } })
  t.like(tasks, [{ Slot: 1, Status: { State: 'running' } }])
  t.like(await get(`/nodes/${field(tasks, '0.NodeID')}`), { Status: { Addr: node.host } })
  t.is(field(tasks, '0.NetworksAttachments.0.Network.ID'), field(networks, '1.Id'))
  t.is(field(services, '0.Endpoint.VirtualIPs.0.NetworkID'), field(networks, '1.Id'))
  t.regex(field(services, '0.Endpoint.VirtualIPs.0.Addr'), /^[\d.]+\/\d+$/)
  const address = field(tasks, '0.NetworksAttachments.0.Addresses.0')
  t.regex(await untilServed('shop_web.1', address), /^replica /)
})

toolTest("Portainer's agent finds itself by host name and takes a complete snapshot", async (t) => {
  const info = await get('/info')
  t.like(info, { Name: 'n1', Swarm: { ControlAvailable: true } })
  const ownNode = await get(`/nodes/${field(info, 'Swarm.NodeID')}`)
  t.like(ownNode, { ManagerStatus: { Leader: true } })
  const self = await get(`/containers/${await ok('exec', 'shop_web.1', 'hostname')}/json`)
  t.like(self, { Config: { Labels: { 'com.docker.swarm.service.name': 'shop_web' } } })
  const network = field(self, 'NetworkSettings.Networks.shop_default.NetworkID')
  t.like(await get(`/networks/${network}`), { Scope: 'swarm', Ingress: false })

  const Resources = {
    NanoCPUs: Number(field(info, 'NCPU')) * 1e9,
    MemoryBytes: Number(field(info, 'MemTotal')),
  }
  t.like(await get('/nodes'), [{ Description: { Resources } }])
  t.like(await get('/services'), [{ Spec: { Labels: { 'com.docker.stack.namespace': 'shop' } } }])
  const ImageID = field(await get('/images/json'), '0.Id')
  const Mounts = [{ Destination: '/var/run/docker.sock' }, { Name: 'shop_data' }]
  const listed = { State: 'running', Command: '/bin/serve', ImageID, Mounts }
  t.like(await get('/containers/json?all=1'), [listed])
  t.like(self, { Image: ImageID, Path: '/bin/serve' })
  t.regex(field(self, 'Config.Env.0'), /^PATH=/)
  t.like(await get('/volumes'), { Volumes: [{ Mountpoint: field(self, 'Mounts.1.Source') }] })
  t.deepEqual(await get('/plugins'), [])
})

toolTest(
  'Traefik and Prometheus discover task and standalone containers with their ports',
  async (t) => {
    // This is the request that Compose 2 and later send.
    const Labels = { 'com.docker.compose.project': 'own' }
    await api(node.socket, 'POST', '/networks/create', { Name: 'own', Driver: '', Labels })
    await ok('run', '--detach', '--network', 'own', IMAGE)
    for (const network of ['own', 'shop_default']) {
      const listed = await get('/containers/json', { network: [network] })
      t.like(listed, [{ Ports: [{ PrivatePort: 80, Type: 'tcp' }] }])
      const id = field(listed, '0.Id')
      const inspected = await get(`/containers/${id}/json`)
      t.like(inspected, {
        State: { Running: true },
        NetworkSettings: { Ports: { '80/tcp': null } },
      })
      t.deepEqual(await fetchActions(id), ['create', 'start'])
      await untilServed(id, field(inspected, `NetworkSettings.Networks.${network}.IPAddress`))
      await ok('kill', id)
      await until('the die event', async () => (await fetchActions(id)).includes('die'))
    }
  },
)

toolTest('shepherd can detect whether an update changed the image', async (t) => {
  t.true((await ok('version', '-f', '{{.Server.Version}}')) > '17.05')
  await ok('tag', IMAGE, 'app:1')
  await ok('service', 'create', '--detach', '--replicas', '0', '--name', 'app', 'app:1')
  const inspectImage = (spec: string): Promise<string> =>
    ok('service', 'inspect', 'app', '-f', `{{.${spec}.TaskTemplate.ContainerSpec.Image}}`)
  const isUpdated = async (): Promise<boolean> => {
    await ok('service', 'update', 'app', '--detach', '--image=app:1')
    return (await inspectImage('PreviousSpec')) !== (await inspectImage('Spec'))
  }
  const first = await inspectImage('Spec')
  t.false(await isUpdated())
  const tar = join(swarm.directory, 'app.tar')
  await ok('export', '--output', tar, await ok('create', IMAGE))
  await ok('import', tar, 'app:1')
  t.true(await isUpdated())
  t.false(await isUpdated())
  await ok('service', 'rollback', '--detach', 'app')
  t.is(await inspectImage('Spec'), first)
})

toolTest(
  'files can be copied into a created container, as testcontainers does, and out of an exited one',
  async (t) => {
    const script = 'cat /data/in >/out; echo kept >/data/out; echo done; exit 3'
    await ok('create', '--name', 'job', '-v', '/data', '-v', 'fixed:/fixed:ro', IMAGE, 'sh', '/job')
    await Promise.all([
      ok('cp', writeFixture('job', script), 'job:/job'),
      ok('cp', writeFixture('in', 'given\n'), 'job:/data'),
    ])
    t.is(await ok('inspect', '-f', '{{.State.Status}}', 'job'), 'created')
    t.like(await docker(node, 'start', '--attach', 'job'), { code: 3, stdout: 'done\n' })
    const out = join(swarm.directory, 'out')
    for (const [path, text] of Object.entries({ '/out': 'given\n', '/data/out': 'kept\n' })) {
      await ok('cp', `job:${path}`, out)
      t.is(readFileSync(out, 'utf8'), text)
    }
    t.regex((await docker(node, 'cp', 'job:/absent', out)).stderr, /Could not find the file/)
    t.is(await ok('inspect', '-f', '{{.State.Status}} {{.State.ExitCode}}', 'job'), 'exited 3')
    t.is(await ok('logs', 'job'), 'done')
    t.regex((await docker(node, 'cp', out, 'job:/fixed')).stderr, /mounted read-only/)
    t.regex(await ok('commit', 'job'), /^sha256:[0-9a-f]{64}$/)
    t.regex(await ok('system', 'df'), /^Containers +[1-9]/m)
    t.regex(await ok('system', 'prune', '--force'), /^Deleted Containers:/)
  },
)

testRequiring(...PREREQUISITES, 'docker-compose').serial(
  'docker-compose runs a project on a manager',
  async (t) => {
    mkdirSync(join(swarm.directory, 'ship'))
    const file = writeFixture('ship/docker-compose.yml', COMPOSE_PROJECT)
    const compose = async (...args: readonly string[]): Promise<string> => {
      const env = { DOCKER_HOST: `unix://${node.socket}` }
      const { code, stdout, stderr } = await run('docker-compose', ['-f', file, ...args], { env })
      t.is(code, 0, stderr)
      return stdout.trim()
    }
    await compose('up', '--detach')
    t.regex(await untilServed(await compose('ps', '-q', 'web'), 'client'), /^replica /)
    await until('a line in the log', async () => (await compose('logs')).includes('ahoy'))
    t.is(await compose('exec', '-T', 'web', 'cat', '/data/note'), 'ahoy')
    await compose('down', '--volumes', '--timeout', '1')
    for (const kind of ['container', 'network', 'volume']) {
      t.is(await ok(kind, 'ls', '--quiet', '--filter', 'name=ship'), '')
    }
  },
)
