/**
 * Plants a marker in everything that is hidden from read-only users, then calls every route that
 * those users may access and looks for the markers in the responses.
 */
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { READER_ROUTES } from '../../src/api/testing/reader-routes.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { baseLayer } from '../../src/image/testing/store-helpers.ts'
import { api, run, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const rootTest = testRequiring('root', 'namespaces', 'ps').serial

const MARKER = 'marker-'
const SECRETS = new RegExp(`${MARKER}[\\w-]+|SWMTKN-|SWMKEY-`, 'g')
const [READER_UID, READERS_GID] = [12_020, 12_021]

/**
 * Mount options for CIFS and Ceph shares. No share is actually mounted, because the file system
 * type is deliberately one that the kernel does not know.
 */
const VOLUME_OPTIONS = [
  { o: `username=ann,password=${MARKER}plain,rw` },
  { o: `password=a,,${MARKER}comma` },
  { o: `password=a ${MARKER}space` },
  { o: `PASSWORD=${MARKER}upper` },
  { o: `username=ann%${MARKER}percent` },
  { o: `name=ann,secret=${MARKER}ceph` },
  { o: 'ro', device: `//ann:${MARKER}url@127.0.0.1/share` },
].map((options) => ({ type: 'nosuchfs', device: '//127.0.0.1/share', ...options }))

const MOUNTS = VOLUME_OPTIONS.map((Options, index) => ({
  Type: 'volume',
  Source: `share${index}`,
  Target: `/share${index}`,
  VolumeOptions: { DriverConfig: { Name: 'local', Options } },
}))

/** A client that requests several paths in one process and prints the status and body of each. */
const CLIENT_SCRIPT = `
const [socketPath, ...paths] = process.argv.slice(1)
const get = (path) => new Promise((done) => require('http').get({ socketPath, path }, done))
const read = async (path) => {
  const answer = await get(path)
  return [path, answer.statusCode, await require('stream/consumers').text(answer)]
}
Promise.all(paths.map(read)).then((all) => console.log(JSON.stringify(all)))`

type Reply = readonly [path: string, status: number, body: string]

async function getAs(user: 'reader' | 'root', daemon: Daemon, paths: string[]): Promise<Reply[]> {
  const identity = [`--reuid=${READER_UID}`, `--regid=${READER_UID}`, `--groups=${READERS_GID}`]
  const client = [process.execPath, '-e', CLIENT_SCRIPT, daemon.socket, ...paths]
  const { stdout } = await run('setpriv', [...(user === 'reader' ? identity : []), ...client])
  return JSON.parse(stdout) as Reply[]
}

function findSecrets(replies: readonly Reply[]): string[] {
  const found = replies.flatMap(([path, , body]) => {
    return [...body.matchAll(SECRETS)].map(([secret]) => `${secret} in ${path.split('?')[0]}`)
  })
  return [...new Set(found)]
}

async function plantInServices(swarm: TestSwarm, daemon: Daemon): Promise<void> {
  const create = (Name: string, container: object): Promise<unknown> => {
    const ContainerSpec = { Image: IMAGE, StopSignal: 'KILL', ...container }
    const TaskTemplate = { ContainerSpec, RestartPolicy: { Condition: 'none' } }
    const Labels = { 'com.docker.stack.namespace': 'shop' }
    return api(daemon.socket, 'POST', '/services/create', { Name, Labels, TaskTemplate })
  }
  const Test = ['CMD-SHELL', 'echo "$PASSWORD"; exit 1']
  const Healthcheck = { Test, Interval: 100e6, Retries: 1 }
  await create('unhealthy', { Env: [`PASSWORD=${MARKER}health`], Healthcheck })
  // Validation uses one sample for both IDs, so this template fails only on the node.
  const template = `{{if ne .Task.ID .Service.ID}}{{index 1 "${MARKER}template"}}{{end}}`
  await create('braces', { Env: [`PASSWORD=${template}`] })
  await create('shop_shares', { Env: [`PASSWORD=${MARKER}stack`], Mounts: MOUNTS.toReversed() })
  await create('web', { Env: [`PASSWORD=${MARKER}previous`], Healthcheck: { Test: ['NONE'] } })
  const update = ['service', 'update', '--quiet', '--update-monitor', '1ms']
  await skeinOk(daemon, ...update, '--env-add', `PASSWORD=${MARKER}current`, 'web')
  await until('three tasks to fail', async () => {
    return (await swarm.tasks(daemon)).filter(({ Status }) => Status.Err !== undefined).length >= 3
  })
}

/** The health check fails, so the deployment stops at its gate. */
async function plantInDeployment(daemon: Daemon, directory: string): Promise<void> {
  const db = {
    image: IMAGE,
    environment: { PASSWORD: `${MARKER}gate` },
    healthcheck: { test: 'echo "$$PASSWORD"; exit 1', interval: '100ms', retries: 1 },
    stop_signal: 'KILL',
    deploy: { restart_policy: { condition: 'none' } },
  }
  const app = { image: IMAGE, depends_on: { db: { condition: 'service_healthy' } } }
  const file = join(directory, 'gated.yml')
  writeFileSync(file, JSON.stringify({ services: { db, app } }))
  await skein(daemon, 'stack', 'deploy', '-c', file, 'gated')
}

async function plantOnNode(daemon: Daemon, directory: string): Promise<void> {
  const post = (path: string, body: object): Promise<unknown> =>
    api(daemon.socket, 'POST', path, body)
  for (const [index, DriverOpts] of VOLUME_OPTIONS.entries()) {
    await post('/volumes/create', { Name: `share${index}`, DriverOpts })
  }
  const Env = [`PASSWORD=${MARKER}local`]
  await post('/containers/create?name=local', { Image: IMAGE, Env, HostConfig: { Mounts: MOUNTS } })
  await post('/secrets/create', { Name: 'key', Data: btoa(`${MARKER}secret`) })
  await post('/configs/create', { Name: 'site', Data: btoa('not secret') })
  const config = { Env: [`PASSWORD=${MARKER}image`], OnBuild: [`ENV PASSWORD ${MARKER}trigger`] }
  const history = [{ created_by: `/bin/sh -c #(nop) ENV PASSWORD ${MARKER}history` }]
  const archive = join(directory, 'built.tar')
  writeFileSync(archive, dockerArchive(['built:1'], [baseLayer], { config, history }))
  await skeinOk(daemon, 'image', 'load', '--input', archive)
  await skeinOk(daemon, 'swarm', 'update', '--autolock')
}

/** Returns a request path for every read-only route and every object that the route applies to. */
async function readerPaths(swarm: TestSwarm, daemon: Daemon): Promise<string[]> {
  const tasks = await swarm.tasks(daemon)
  const exec = { Cmd: ['true'], Env: [`PASSWORD=${MARKER}exec`] }
  const { Id } = (await api(daemon.socket, 'POST', '/containers/web.1/exec', exec)) as {
    Id: string
  }
  const history = await api(daemon.socket, 'GET', '/skein/stacks/gated/deployments')
  const names: Readonly<Record<string, readonly string[]>> = {
    nodes: (await swarm.nodes(daemon)).map(({ ID }) => ID),
    services: ['web', 'unhealthy', 'braces', 'shop_shares'],
    stacks: ['shop', 'gated'],
    deployments: [history.Deployments[0].ID],
    tasks: tasks.map(({ ID }) => ID),
    images: [IMAGE, 'built:1'],
    distribution: ['built:1'],
    networks: ['ingress'],
    volumes: MOUNTS.map(({ Source }) => Source),
    secrets: ['key'],
    configs: ['site'],
    containers: ['web.1', 'unhealthy.1', 'local'],
    exec: [Id],
    plugins: ['none'],
  }
  const options = 'all=1&status=1&insertDefaults=1&stdout=1&stderr=1&details=1&stream=0&one-shot=1'
  const query = `${options}&image=built:1&since=1&until=${Date.now() / 1000}`
  return READER_ROUTES.flatMap((route) => {
    const pattern = route.replace('{node}', daemon.options.name)
    if (pattern === '/skein/explain') {
      const subjects = [...(names['services'] ?? []), ...(names['tasks'] ?? [])]
      return subjects.map((name) => `${pattern}?name=${name}`)
    }
    if (!pattern.includes('{')) return [`${pattern}?${query}`]
    const objects = names[/(\w+)\/\{/.exec(pattern)?.[1] ?? '']
    if (objects === undefined) throw new Error(`${pattern}: add an object to request`)
    return objects.map((name) => `${pattern.replace(/\{.*\}/, name)}?${query}`)
  })
}

rootTest('no route shows a secret to a read-only user', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-readers-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  // The group exists only in the daemon's mount namespace.
  const groups = join(directory, 'group')
  const others = readFileSync('/etc/group', 'utf8').replaceAll(/^skein.*\n/gm, '')
  writeFileSync(groups, `${others}skein-readers:x:${READERS_GID}:\n`)
  const wrapper = ['unshare', '-m', 'sh', '-c', 'mount --bind "$0" /etc/group && exec "$@"', groups]
  await using swarm = new TestSwarm(1, 141, [{ wrapper }])
  const daemon = swarm.node(0)
  chmodSync(swarm.directory, 0o711)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await plantOnNode(daemon, directory)
  await plantInServices(swarm, daemon)
  await plantInDeployment(daemon, directory)

  const top = (psArgs: string): string => `/containers/web.1/top?ps_args=${encodeURI(psArgs)}`
  const revealingPaths = ['axeww', 'e -A', '-ef -o pid,args', '-exww'].map(top)
  const paths = [...(await readerPaths(swarm, daemon)), ...revealingPaths, top('aux')]
  const seenByRoot = findSecrets(await getAs('root', daemon, paths)).join('\n')
  const planted = 'plain comma space upper percent ceph url health previous current local image'
  for (const name of planted.split(' ')) t.regex(seenByRoot, new RegExp(`${MARKER}${name} in`))
  t.regex(seenByRoot, /current in \/containers\/web\.1\/top/)

  const replies = await getAs('reader', daemon, paths)
  t.deepEqual(findSecrets(replies), [])
  const forbidden = replies.filter(([, status]) => status === 403).map(([path]) => path)
  t.deepEqual(forbidden, revealingPaths)
  t.false(replies.some(([, , body]) => body.includes(btoa(`${MARKER}secret`))))
  // Task errors are stored in plaintext on every node.
  const errors = (await swarm.tasks(daemon)).map(({ Status }) => Status.Err).join('\n')
  t.notRegex(errors, new RegExp(`${MARKER}(?:template|url|health)`))
})
