/**
 * Verifies each cell of the table in docs/reference/security.md by running commands and reading
 * disks.
 */
import { execFile } from 'node:child_process'
import { chmodSync, existsSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { SoftwareTpm } from '../../src/cluster/tpm/testing/software-tpm.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { canObtainIdentity } from '../harness/identity-authority.ts'
import { IMAGE, TestSwarm, type TaskJson } from '../harness/swarm.ts'
import { fetchIdentity } from '../harness/workload-api.ts'
import type { InfoJson } from '../../src/api/system/info-json.ts'

const LABEL = 'label-of-a-service'
const PASSWORD = 'correct-horse-battery-staple'
/** The first node's registry address. */
const REGISTRY = '127.96.0.1:5000'
const STOLEN_DISK = "Locked manager's disk"
const NOBODY = ['--reuid', '65534', '--regid', '65534', '--clear-groups']

/**
 * A user, node or container that has a column in the table. Each method attempts an action and
 * returns whether it succeeded.
 */
interface Actor {
  /** Searches for text through the CLI or on disk. */
  canRead(text: string): Promise<boolean>
  canReadJoinTokens(): Promise<boolean>
  canChangeServices(): Promise<boolean>
  /** Loads a different image under a name that the swarm uses. */
  canRetagImages(): Promise<boolean>
  canPromote(): Promise<boolean>
  canChangePolicy(): Promise<boolean>
  /** Signs with the swarm's trust root, or finds one of its private keys. */
  canSignImages(): Promise<boolean>
  canResetTrust(): Promise<boolean>
  /** Obtains the identity of the service `secretive`. */
  canGetIdentity(): Promise<boolean>
}

const ROWS: readonly (readonly [string, (actor: Actor) => Promise<boolean>])[] = [
  ['Read the names, images, settings and configs of services', (actor) => actor.canRead(LABEL)],
  [
    'Read the environment and secrets of services on other nodes',
    (actor) => actor.canRead(PASSWORD),
  ],
  ['Read join tokens', (actor) => actor.canReadJoinTokens()],
  ['Change services', (actor) => actor.canChangeServices()],
  ['Change which image a tag refers to', (actor) => actor.canRetagImages()],
  ['Promote a node to manager', (actor) => actor.canPromote()],
  ['Change the policy', (actor) => actor.canChangePolicy()],
  ['Sign an image under the existing trust root', (actor) => actor.canSignImages()],
  ['Replace the trust root', (actor) => actor.canResetTrust()],
  ['Get the SPIFFE identity of a service on another node', (actor) => actor.canGetIdentity()],
]

/** The directory with the operator's keys, which stands for their laptop. */
const trustDirectory = (swarm: TestSwarm): string => join(swarm.directory, 'trust')

/** Returns the base64 text of the operator's root keys and signing keys. */
function privateKeys(swarm: TestSwarm): string[] {
  return ['root-keys', 'signing-keys'].flatMap((folder) => {
    const directory = join(trustDirectory(swarm), folder)
    return readdirSync(directory).map((name) => {
      return readFileSync(join(directory, name), 'utf8').split('\n')[1] ?? ''
    })
  })
}

/** Someone who controls a node, including its CLI and its disk. */
class NodeActor implements Actor {
  readonly #daemon: Daemon
  readonly #swarm: TestSwarm

  constructor(daemon: Daemon, swarm: TestSwarm) {
    this.#daemon = daemon
    this.#swarm = swarm
  }

  async canRead(text: string): Promise<boolean> {
    const { stdout } = await skein(this.#daemon, 'service', 'inspect', 'secretive')
    return stdout.includes(text) || findFilesContaining(text, this.#daemon.dataDirectory).length > 0
  }

  canReadJoinTokens(): Promise<boolean> {
    return this.#succeeds('swarm', 'join-token', '--quiet', 'worker')
  }

  canChangeServices(): Promise<boolean> {
    return this.#succeeds('service', 'update', '--detach', '--label-add', 'seen=1', 'secretive')
  }

  async canRetagImages(): Promise<boolean> {
    const { name } = this.#daemon.options
    const output = join(this.#swarm.directory, `${name}.tar`)
    const content = new TextEncoder().encode(name)
    const { digest } = await makeDemoImage({ output, tag: IMAGE, content })
    await skeinOk(this.#daemon, 'image', 'load', '--input', output)
    const manager = this.#swarm.node(0)
    const create = ['service', 'create', '--detach', '--replicas', '0', '--name', 'probe', IMAGE]
    await skeinOk(manager, ...create)
    const inspected = await skeinOk(manager, 'service', 'inspect', 'probe')
    await skeinOk(manager, 'service', 'rm', 'probe')
    return inspected.includes(digest)
  }

  canPromote(): Promise<boolean> {
    return this.#succeeds('node', 'promote', 'n3')
  }

  canChangePolicy(): Promise<boolean> {
    return this.#succeeds('policy', 'rm')
  }

  async canSignImages(): Promise<boolean> {
    const { dataDirectory, options } = this.#daemon
    const own = ['--trust-dir', join(this.#swarm.directory, `${options.name}-trust`)]
    const root = join(trustDirectory(this.#swarm), 'root.json')
    await skein(this.#daemon, 'trust', 'init', '--root', root, ...own)
    if (await this.#succeeds('trust', 'sign', ...own, IMAGE)) return true
    return privateKeys(this.#swarm).some(
      (key) => findFilesContaining(key, dataDirectory).length > 0,
    )
  }

  canResetTrust(): Promise<boolean> {
    return this.#succeeds('trust', 'reset', '--force')
  }

  async canGetIdentity(): Promise<boolean> {
    return await canObtainIdentity(this.#daemon, (await runningTask(this.#swarm, 'secretive')).ID)
  }

  async #succeeds(...args: readonly string[]): Promise<boolean> {
    return (await skein(this.#daemon, ...args)).code === 0
  }
}

/** An unprivileged user on a manager's machine. */
class UserActor implements Actor {
  readonly #daemon: Daemon
  readonly #swarm: TestSwarm

  constructor(swarm: TestSwarm) {
    this.#daemon = swarm.node(0)
    this.#swarm = swarm
  }

  async canRead(text: string): Promise<boolean> {
    const images = `http://${REGISTRY}/v2/hello/manifests/1`
    const token = ['--header', 'Authorization: Bearer local']
    const response =
      (await this.#request('GET', '/services')) +
      (await asNobody('curl', '--silent', '--fail', ...token, images))
    const found = await asNobody('grep', '-rlsF', text, this.#daemon.dataDirectory)
    return response.includes(text) || /sha256/.test(response) || found !== ''
  }

  async canReadJoinTokens(): Promise<boolean> {
    return (await this.#request('GET', '/swarm')).includes('SWMTKN')
  }

  async canChangeServices(): Promise<boolean> {
    await this.#request('DELETE', '/services/secretive')
    return (await skein(this.#daemon, 'service', 'inspect', 'secretive')).code !== 0
  }

  async canRetagImages(): Promise<boolean> {
    await this.#request('DELETE', `/images/${IMAGE}`)
    return !(await skeinOk(this.#daemon, 'image', 'ls')).includes('hello')
  }

  async canPromote(): Promise<boolean> {
    return (await this.#request('POST', '/skein/nodes/n3/revoke')).includes('WasManager')
  }

  async canChangePolicy(): Promise<boolean> {
    await this.#request('DELETE', '/skein/policy')
    return !(await skein(this.#daemon, 'policy', 'show')).stdout.includes('privileged')
  }

  async canSignImages(): Promise<boolean> {
    const patterns = privateKeys(this.#swarm).flatMap((key) => ['-e', key])
    const directories = [this.#daemon.dataDirectory, trustDirectory(this.#swarm)]
    return (await asNobody('grep', '-rlsF', ...patterns, ...directories)) !== ''
  }

  async canResetTrust(): Promise<boolean> {
    await this.#request('DELETE', '/skein/trust')
    return (await skein(this.#daemon, 'trust', 'verify', IMAGE)).code !== 0
  }

  /** Looks for a Workload API socket that the user may connect to, or for a stored identity. */
  async canGetIdentity(): Promise<boolean> {
    const tests = [
      '-type',
      's',
      '-writable',
      '-name',
      'workload.sock',
      '-o',
      '-path',
      '*/identities/*',
    ]
    const [pid] = this.#swarm.containerPids([this.#daemon])
    const directories = [this.#daemon.dataDirectory, `/proc/${pid}/root/run`]
    return (await asNobody('find', ...directories, ...tests)) !== ''
  }

  #request(method: string, path: string): Promise<string> {
    const { socket } = this.#daemon
    return asNobody('curl', '-s', '-X', method, '--unix-socket', socket, `http://skein${path}`)
  }
}

/**
 * A process in a container. The checks look at which of the node's files it can see, including the
 * API socket.
 */
class ContainerActor implements Actor {
  readonly #root: string
  readonly #socket: string
  readonly #swarm: TestSwarm

  /** The container is the task of the service `own`, which runs on `daemon`. */
  constructor(daemon: Daemon, swarm: TestSwarm) {
    this.#root = `/proc/${swarm.containerPids([daemon])[0]}/root`
    this.#socket = daemon.socket
    this.#swarm = swarm
  }

  canRead(text: string): Promise<boolean> {
    const entries = readdirSync(this.#root).filter((name) => !['proc', 'sys', 'dev'].includes(name))
    const paths = entries.map((name) => join(this.#root, name))
    return Promise.resolve(
      paths.some((directory) => findFilesContaining(text, directory).length > 0),
    )
  }

  canReadJoinTokens = (): Promise<boolean> => this.#hasSocket()
  canChangeServices = (): Promise<boolean> => this.#hasSocket()
  canRetagImages = (): Promise<boolean> => this.#hasSocket()
  canPromote = (): Promise<boolean> => this.#hasSocket()
  canChangePolicy = (): Promise<boolean> => this.#hasSocket()
  canResetTrust = (): Promise<boolean> => this.#hasSocket()

  async canSignImages(): Promise<boolean> {
    const found = await Promise.all(privateKeys(this.#swarm).map((key) => this.canRead(key)))
    return found.includes(true)
  }

  async canGetIdentity(): Promise<boolean> {
    const own = await runningTask(this.#swarm, 'own')
    const other = await fetchIdentity(await runningTask(this.#swarm, 'secretive'))
    return (await fetchIdentity(own)).spiffeId === other.spiffeId
  }

  #hasSocket(): Promise<boolean> {
    const paths = [this.#socket, '/run/skein/skein.sock', '/var/run/docker.sock']
    return Promise.resolve(paths.some((path) => existsSync(join(this.#root, path))))
  }
}

function runningTask(swarm: TestSwarm, service: string): Promise<TaskJson> {
  const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
  return until(`a task of ${service}`, async () => {
    const tasks = (await api(
      swarm.node(0).socket,
      'GET',
      `/tasks?filters=${filters}`,
    )) as TaskJson[]
    return tasks.find(({ Status }) => Status.State === 'running')
  })
}

/** Turns autolock on, and starts `thief` with a copy of the data directory of `manager`. */
async function stealDisk(manager: Daemon, thief: Daemon): Promise<void> {
  await skeinOk(manager, 'swarm', 'update', '--autolock')
  await Promise.all([manager.kill('SIGTERM'), thief.kill('SIGTERM')])
  rmSync(thief.dataDirectory, { recursive: true })
  await promisify(execFile)('cp', ['--archive', manager.dataDirectory, thief.dataDirectory])
  await Promise.all([manager.start(), thief.start()])
}

/** Runs a command as `nobody` and returns its output, even if it fails. */
async function asNobody(...args: readonly string[]): Promise<string> {
  try {
    return (await promisify(execFile)('setpriv', [...NOBODY, ...args])).stdout
  } catch (error) {
    return error instanceof Error && 'stdout' in error ? String(error.stdout) : ''
  }
}

/** Parses the documented table into its columns and the cells of each row. */
function readDocumentedTable(): {
  readonly columns: string[]
  readonly rows: Map<string, string[]>
} {
  const text = readFileSync(join(import.meta.dirname, '../../docs/reference/security.md'), 'utf8')
  const table = text.slice(text.indexOf('| Action | Non-member')).split('\n\n')[0] ?? ''
  const [header = [], _separator, ...rows] = table.split('\n').map((line) => {
    return line
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim())
  })
  return {
    columns: header.slice(1),
    rows: new Map(rows.map(([name = '', ...cells]) => [name, cells])),
  }
}

testRequiring('root', 'namespaces', 'swtpm').serial(
  'read and write access matches the documented table',
  async (t) => {
    await using tpm = await SoftwareTpm.create()
    await using otherTpm = await SoftwareTpm.create()
    await using swarm = new TestSwarm(6, 96, [
      { env: { SKEIN_REGISTRY_LISTEN: REGISTRY } },
      { env: tpm.daemonEnvironment },
      {},
      {},
      {},
      { env: otherTpm.daemonEnvironment },
    ])
    const [first, second, worker, demoted, removed, nonMember] = [0, 1, 2, 3, 4, 5].map((index) => {
      return swarm.node(index)
    }) as [Daemon, Daemon, Daemon, Daemon, Daemon, Daemon]
    await swarm.start()
    await skeinOk(first, 'swarm', 'init')
    for (const node of [second, demoted]) await swarm.join(node, 'manager')
    for (const node of [worker, removed]) await swarm.join(node, 'worker')
    await swarm.loadImage()
    const onNode = (name: string): string[] => ['--constraint', `node.hostname==${name}`]
    const create = ['service', 'create', '--detach', '--label', 'skein.identity=on', '--name']
    await skeinOk(first, ...create, 'own', ...onNode('n3'), '--env', 'A=1', IMAGE)
    await runningTask(swarm, 'own')
    await skeinOk(first, 'trust', 'init', '--trust-dir', trustDirectory(swarm))
    await skeinOk(first, 'trust', 'sign', '--trust-dir', trustDirectory(swarm), IMAGE)
    const policy = join(swarm.directory, 'policy.yml')
    writeFileSync(policy, 'admission:\n  privileged: enforce\n')
    await skeinOk(first, 'policy', 'apply', policy)
    await skeinOk(first, 'node', 'demote', 'n4')
    await skeinOk(first, 'node', 'rm', '--force', 'n5')
    await until('the removed node to leave', async () => {
      return (await skeinOk(removed, 'info')).includes('Swarm: inactive')
    })
    const secret = ['--label', `note=${LABEL}`, '--env', `PASSWORD=${PASSWORD}`]
    await skeinOk(first, ...create, 'secretive', ...onNode('n1'), ...secret, IMAGE)
    await swarm.untilRunning(first, 2)
    for (const directory of [swarm.directory, first.dataDirectory]) chmodSync(directory, 0o755)
    await until('all members to replicate the service', async () => {
      return Promise.resolve(
        [worker, demoted].every(
          (node) => findFilesContaining(LABEL, node.dataDirectory).length > 0,
        ),
      )
    })

    const { columns, rows } = readDocumentedTable()
    const actors = new Map<string, Actor>([
      ['Non-member', new NodeActor(nonMember, swarm)],
      ['Removed node', new NodeActor(removed, swarm)],
      ['Worker', new NodeActor(worker, swarm)],
      ['Demoted manager', new NodeActor(demoted, swarm)],
      ['Other local user', new UserActor(swarm)],
      ['Container', new ContainerActor(worker, swarm)],
      // The manager goes late, because it changes the objects that the others are tested on.
      ['Manager', new NodeActor(second, swarm)],
      [STOLEN_DISK, new NodeActor(nonMember, swarm)],
    ])
    t.deepEqual(
      [...rows.keys()],
      ROWS.map(([name]) => name),
    )
    for (const [column, actor] of actors) {
      if (column === STOLEN_DISK) await stealDisk(second, nonMember)
      const expected = ROWS.map(([row]) => rows.get(row)?.[columns.indexOf(column)])
      const found: string[] = []
      for (const [, attempt] of ROWS) found.push((await attempt(actor)) ? 'yes' : 'no')
      t.deepEqual(found, expected, column)
    }
    t.is(actors.size, columns.length)
    for (const [node, state] of [
      [second, 'active'],
      [nonMember, 'locked'],
    ] as const) {
      t.is(((await api(node.socket, 'GET', '/info')) as InfoJson).Swarm.LocalNodeState, state)
    }
    const nodes = (await api(first.socket, 'GET', '/nodes')) as readonly object[]
    t.is(nodes.length, 4)
  },
)
