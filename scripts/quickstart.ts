/**
 * Demonstrates Skein on one machine. It starts three nodes as separate processes, forms a swarm,
 * deploys a service with three replicas behind a published port, kills the leader and shows the
 * recovery. The script prints each command before running it, so that users can repeat the steps.
 * `--keep` leaves the swarm running.
 *
 * The nodes keep their files in one temporary directory and listen on 127.0.0.1–127.0.0.3. The
 * cleanup removes only those nodes, and leaves no process, mount or interface behind.
 */
import { mkdir, rm, stat } from 'node:fs/promises'
import { get } from 'node:http'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { Daemon, SKEIN, run, skein, skeinOk, until, type CommandResult } from './daemon-process.ts'
import { errorText } from '../src/base/errors.ts'
import { makeDemoImage } from './make-image.ts'
import { Progress } from './progress.ts'

const DIRECTORY = join(tmpdir(), 'skein-quickstart')
const HOSTS = ['127.0.0.1', '127.0.0.2', '127.0.0.3']
const SWARM_PORT = 2377
const IMAGE = 'hello:1'

const STEP_TIMEOUT_MS = 60_000
const REQUESTS_PER_NODE = 6

/** Matches the state of a replica that has stopped or could not start. */
const STOPPED_STATE = /^(?:Failed|Rejected|Complete) /
/** Number of log lines to show when replicas fail. */
const LOG_LINES = 5

interface Options {
  readonly keep: boolean
  readonly port: number
}

function parseOptions(): Options | undefined {
  const { values } = parseArgs({
    options: {
      keep: { type: 'boolean', default: false },
      stop: { type: 'boolean', default: false },
      port: { type: 'string', default: '8080' },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) {
    process.stdout.write(
      'Usage: npm run quickstart -- [OPTIONS]\n\n' +
        'Start a three-node swarm, deploy a service, kill the leader and show the recovery.\n\n' +
        '  --keep        Leave the swarm running afterwards\n' +
        '  --stop        Stop a swarm started with --keep and delete its data\n' +
        '  --port PORT   Publish the service on this port (default 8080)\n',
    )
    return undefined
  }
  return { keep: values.keep, port: values.stop ? 0 : Number(values.port) }
}

const progress = new Progress(process.stdout)

/** Prints a command as the user would type it, then runs it. */
async function runAndPrint(daemon: Daemon, ...arguments_: readonly string[]): Promise<string> {
  progress.command(`./skein -H ${daemon.socket} ${arguments_.map(shellQuote).join(' ')}`)
  return skeinOk(daemon, ...arguments_)
}

function shellQuote(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text}'`
}

async function assertPortsFree(port: number): Promise<void> {
  for (const host of HOSTS) {
    for (const required of [SWARM_PORT, port]) await assertFree(host, required)
  }
}

function assertFree(host: string, port: number): Promise<void> {
  return new Promise((resolve, reject) => {
    const server = createServer()
    server.once('error', (cause: NodeJS.ErrnoException) => {
      const hint =
        port === SWARM_PORT
          ? 'if an earlier quickstart is still running, stop it with `npm run quickstart -- --stop`'
          : 'choose another port with `npm run quickstart -- --port PORT`'
      reject(
        new Error(`cannot listen on ${host}:${port} (${cause.code ?? cause.message}); ${hint}`),
      )
    })
    server.listen(port, host, () => server.close(() => resolve()))
  })
}

/** Sends a GET request on a new connection and returns the response body. */
function fetchOnce(host: string, port: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const call = get({ host, port, agent: false, timeout: 5_000 }, (response) => {
      let body = ''
      response.setEncoding('utf8')
      response.on('data', (chunk: string) => (body += chunk))
      response.on('end', () => resolve(body.trim()))
      response.on('error', reject)
    })
    call.on('timeout', () => call.destroy(new Error(`${host}:${port}: no response within 5 s`)))
    call.on('error', reject)
  })
}

async function startNodes(): Promise<Daemon[]> {
  const daemons = HOSTS.map(
    (host, index) =>
      new Daemon({
        name: `node-${index + 1}`,
        directory: DIRECTORY,
        listenAddress: `${host}:${SWARM_PORT}`,
        allowsOutsideRegistries: true,
      }),
  )
  for (const daemon of daemons) {
    progress.command(
      `./skein daemon --data-dir ${daemon.dataDirectory} --listen-addr ${daemon.options.listenAddress} --hostname ${daemon.options.name} --isolation copy --offline &`,
    )
  }
  await Promise.all(daemons.map((daemon) => daemon.start()))
  const [first] = daemons
  if (first !== undefined && !/Executor: .*\(container\)/.test(await skeinOk(first, 'info'))) {
    progress.note(
      'containers are unavailable here: they require root and permission to create namespaces',
    )
    progress.note(
      'with --isolation copy, each task runs as a plain process in its own copy of the image',
    )
  }
  return daemons
}

async function formCluster([first, ...others]: Daemon[]): Promise<void> {
  if (first === undefined) return
  await runAndPrint(first, 'swarm', 'init')
  const token = await runAndPrint(first, 'swarm', 'join-token', '--quiet', 'manager')
  for (const daemon of others) {
    await runAndPrint(daemon, 'swarm', 'join', '--token', token, `${first.host}:${SWARM_PORT}`)
  }
  progress.output(await runAndPrint(first, 'node', 'ls'))
}

async function createService(first: Daemon, port: number): Promise<void> {
  const tar = join(DIRECTORY, 'hello.tar')
  progress.command(`node_modules/.bin/node scripts/make-image.ts ${tar} ${IMAGE}`)
  await makeDemoImage({ output: tar, tag: IMAGE })
  progress.output(await runAndPrint(first, 'image', 'load', '--input', tar))
  await runAndPrint(
    first,
    ...['service', 'create', '--name', 'web', '--replicas', '3', '--detach'],
    ...['--publish', `${port}:80`, '--restart-delay', '1s'],
    ...['--env', 'NODE={{.Node.Hostname}}', IMAGE],
  )
  await untilRunning(first, 3)
  progress.output(await runAndPrint(first, 'service', 'ps', 'web'))
}

/** Waits until `replicas` tasks are running. If they fail, prints their errors and logs. */
async function untilRunning(daemon: Daemon, replicas: number): Promise<void> {
  const desired = `${replicas}/${replicas}`
  const outcome = await until(
    `service web to reach ${desired} replicas`,
    async () => {
      if ((await skein(daemon, 'service', 'ls')).stdout.includes(desired)) return 'running'
      const stopped = (await taskLines(daemon)).filter((task) =>
        STOPPED_STATE.test(task.CurrentState),
      )
      return stopped.length >= replicas ? 'the replicas of service web keep failing' : undefined
    },
    STEP_TIMEOUT_MS,
  ).catch(errorText)
  if (outcome === 'running') return
  for (const task of await taskLines(daemon)) {
    progress.output(`${task.Name} on ${task.Node || 'no node'}: ${task.CurrentState} ${task.Error}`)
  }
  const logs = await skein(daemon, 'service', 'logs', '--tail', String(LOG_LINES), 'web')
  progress.output(`${logs.stdout}${logs.stderr}`.trimEnd())
  throw new Error(outcome)
}

interface TaskLine {
  readonly CurrentState: string
  readonly Error: string
  readonly Name: string
  readonly Node: string
}

async function taskLines(daemon: Daemon): Promise<TaskLine[]> {
  return parseJsonLines(
    await skeinOk(daemon, 'service', 'ps', '--no-trunc', '--format', 'json', 'web'),
  )
}

async function requestThroughEachNode(daemons: readonly Daemon[], port: number): Promise<void> {
  for (const daemon of daemons) {
    const curl = `curl -s http://${daemon.host}:${port}/`
    progress.command(`for i in $(seq ${REQUESTS_PER_NODE}); do ${curl}; done`)
    const counts = new Map<string, number>()
    for (let index = 0; index < REQUESTS_PER_NODE; index += 1) {
      const body = await until(
        'an HTTP response',
        () => fetchOnce(daemon.host, port),
        STEP_TIMEOUT_MS,
      )
      counts.set(body, (counts.get(body) ?? 0) + 1)
    }
    const lines = [...counts].map(([body, count]) => `${count} × ${body}`).toSorted()
    progress.output(lines.join('\n'))
  }
}

interface NodeLine {
  readonly Hostname: string
  readonly ID: string
  readonly Self: boolean | string
  readonly ManagerStatus: string
  readonly Status: string
}

async function nodeLines(daemon: Daemon): Promise<NodeLine[]> {
  return parseJsonLines(await skeinOk(daemon, 'node', 'ls', '--format', 'json'))
}

/** Parses the output of `--format json`, which is one object per line. */
function parseJsonLines<T>(text: string): T[] {
  return text
    .split('\n')
    .filter(Boolean)
    .map((line) => JSON.parse(line) as T)
}

async function waitForLeader(daemons: readonly Daemon[]): Promise<Daemon> {
  return until('a leader', async () => {
    for (const daemon of daemons) {
      const self = (await nodeLines(daemon)).find((line) => String(line.Self) === 'true')
      if (self?.ManagerStatus === 'Leader') return daemon
    }
    return undefined
  })
}

async function killLeader(daemons: readonly Daemon[], port: number): Promise<void> {
  const leader = await waitForLeader(daemons)
  progress.note(`the leader is ${leader.options.name}; the next command kills its daemon`)
  progress.command(`kill -KILL ${leader.pid}`)
  await leader.kill('SIGKILL')
  const survivors = daemons.filter((daemon) => daemon !== leader)
  const started = performance.now()
  const next = await waitForLeader(survivors)
  const seconds = ((performance.now() - started) / 1000).toFixed(1)
  progress.output(`new leader: ${next.options.name}, after ${seconds} s`)
  progress.note(
    'once the old leader has been down for 10 s, its replica is replaced on another node',
  )
  await until(
    'the killed node to be marked as down',
    async () => (await nodeLines(next)).some((line) => line.Status === 'Down'),
    STEP_TIMEOUT_MS,
  )
  await untilRunning(next, 3)
  progress.output(await runAndPrint(next, 'service', 'ps', 'web'))
  await requestThroughEachNode(survivors, port)
}

async function printNextSteps(first: Daemon, port: number): Promise<void> {
  process.stdout.write(`
The swarm is still running. Try these commands:
  export SKEIN_HOST=unix://${first.socket}
  ${SKEIN} status
  ${SKEIN} ps
  ${SKEIN} ui
  ${SKEIN} service scale web=6
  curl http://${first.host}:${port}/
  DOCKER_HOST=$SKEIN_HOST docker service ps web
Its nodes are offline, so pull any other image first, with "skein pull".
To stop it, run:
  npm run quickstart -- --stop
`)
}

/** Stops the daemons and removes their tasks and data, using `skein daemon --purge`. */
async function cleanUp(): Promise<void> {
  const exists = await stat(DIRECTORY).catch(() => undefined)
  if (exists === undefined) return
  for (const index of HOSTS.keys()) {
    const result: CommandResult = await run(SKEIN, [
      'daemon',
      '--data-dir',
      join(DIRECTORY, `node-${index + 1}`),
      '--purge',
    ])
    if (result.code !== 0) throw new Error(`cannot remove node-${index + 1}: ${result.stderr}`)
  }
  await rm(DIRECTORY, { recursive: true, force: true })
}

async function main(): Promise<number> {
  const options = parseOptions()
  if (options === undefined) return 0
  if (options.port === 0) {
    await progress.step('Stopping the nodes and cleaning up', cleanUp)
    return 0
  }
  await assertPortsFree(options.port)
  await cleanUp()
  await mkdir(DIRECTORY, { recursive: true })
  let finished = false
  const onInterrupt = (): void => {
    void cleanUp().then(() => process.exit(130))
  }
  process.once('SIGINT', onInterrupt)
  try {
    const daemons = await progress.step('Starting three nodes as local processes', startNodes)
    const [first] = daemons
    if (first === undefined) return 1
    await progress.step('Creating the swarm', () => formCluster(daemons))
    await progress.step('Deploying a service with three replicas', () =>
      createService(first, options.port),
    )
    await progress.step('Sending requests through each node', () =>
      requestThroughEachNode(daemons, options.port),
    )
    await progress.step('Killing the leader', () => killLeader(daemons, options.port))
    const dead = daemons.find((daemon) => !daemon.running)
    if (options.keep) await dead?.start()
    finished = true
    if (options.keep) await printNextSteps(first, options.port)
  } finally {
    process.off('SIGINT', onInterrupt)
    if (!options.keep || !finished) {
      await progress.step('Stopping the nodes and cleaning up', cleanUp)
    }
  }
  return 0
}

main().then(
  (code) => process.exit(code),
  (error: unknown) => {
    progress.failed(error)
    process.exit(1)
  },
)
