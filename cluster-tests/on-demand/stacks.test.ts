/**
 * Deploys, scales, updates and removes twelve stacks (`../testdata/stacks/`) with the docker CLI.
 * Together they cover the features that public stack files use. Each service checks its own
 * configuration and only starts serving if it is correct, so a stack that runs was deployed
 * correctly.
 */
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { api, run, until, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { nodeIdOf } from '../harness/web.ts'

const STACKS_DIRECTORY = join(import.meta.dirname, '../testdata/stacks')
/** Time allowed for all services to start on an idle machine. */
const TIMEOUT_MS = 120_000

/**
 * Each stack's scale argument and optional override file. The main file is named after the stack.
 */
const STACKS: Readonly<Record<string, { readonly scale: string; readonly override?: string }>> = {
  agent: { scale: 'page=2' },
  blog: { scale: 'site=3' },
  broker: { scale: 'broker=2' },
  files: { scale: 'share=2' },
  metrics: { scale: 'collector=1' },
  private: { scale: 'one=2' },
  proxy: { scale: 'behind=2' },
  rolling: { scale: 'api=2' },
  search: { scale: 'node=1' },
  shared: { scale: 'second=1', override: 'shared.north.yml' },
  vault: { scale: 'vault=2' },
  worker: { scale: 'worker=2' },
}
const NAMES = Object.keys(STACKS)

interface ServiceJson {
  readonly ID: string
  readonly Spec: {
    readonly Name: string
    readonly TaskTemplate: { readonly ContainerSpec: { readonly Env?: readonly string[] } }
  }
  readonly UpdateStatus?: { readonly State: string }
  readonly ServiceStatus: { readonly RunningTasks: number; readonly DesiredTasks: number }
}

interface ServiceTask {
  readonly ServiceID: string
  readonly DesiredState: string
  readonly Spec: ServiceJson['Spec']['TaskTemplate']
}

/** Runs the docker CLI as a user who deploys these stacks. */
class User {
  readonly #daemon: Daemon
  readonly #directory: string

  constructor(daemon: Daemon, directory: string) {
    this.#daemon = daemon
    this.#directory = directory
  }

  async docker(t: ExecutionContext, ...args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.#run(args, {})
    t.is(code, 0, `docker ${args.join(' ')}\n${stdout}${stderr}`)
    return stdout.trim()
  }

  async deploy(t: ExecutionContext, name: string, version: string): Promise<void> {
    const files = [`${name}.yml`, STACKS[name]?.override ?? []].flat()
    const args = files.flatMap((file) => ['--compose-file', join(STACKS_DIRECTORY, file)])
    const values = { VERSION: version, PLACE: this.#directory }
    const { code, stderr } = await this.#run(['stack', 'deploy', ...args, name], values)
    t.is(code, 0, `docker stack deploy ${name}: ${stderr}`)
  }

  /**
   * Waits until all replicas of all stacks are running. Tasks that have a `VERSION` variable must
   * be at the given version.
   */
  async untilRunning(version: string): Promise<void> {
    const { socket } = this.#daemon
    try {
      await until(
        `all stacks to run version ${version}`,
        async () => {
          const services = (await api(socket, 'GET', '/services?status=true')) as ServiceJson[]
          const tasks = (await api(socket, 'GET', '/tasks')) as ServiceTask[]
          const pending = services.filter((service) => !isConverged(service, tasks, version))
          if (pending.length === 0) return true
          throw new Error(pending.map(({ Spec }) => Spec.Name).join(', '))
        },
        TIMEOUT_MS,
      )
    } catch (error) {
      throw new Error(await this.#describeFailures(), { cause: error })
    }
  }

  /** Lists the tasks that are not running, with their errors. */
  async #describeFailures(): Promise<string> {
    const lists = await Promise.all(
      NAMES.map((name) => this.#run(['stack', 'ps', '--no-trunc', name], {})),
    )
    const lines = lists.flatMap(({ stdout }) => stdout.split('\n'))
    return lines.filter((line) => !/Running +Running|^ID /.test(line)).join('\n')
  }

  #run(args: readonly string[], env: Readonly<Record<string, string>>): Promise<CommandResult> {
    return run('docker', ['--host', `unix://${this.#daemon.socket}`, ...args], { env })
  }
}

function isConverged(service: ServiceJson, all: readonly ServiceTask[], version: string): boolean {
  const { RunningTasks, DesiredTasks } = service.ServiceStatus
  const tasks = all.filter(({ ServiceID, DesiredState }) => {
    return ServiceID === service.ID && DesiredState === 'running'
  })
  const isCurrent = tasks.every(({ Spec: { ContainerSpec } }) => {
    const variable = ContainerSpec.Env?.find((entry) => entry.startsWith('VERSION='))
    return variable === undefined || variable === `VERSION=${version}`
  })
  const isUpdating = service.UpdateStatus?.State === 'updating'
  return isCurrent && !isUpdating && RunningTasks === DesiredTasks && DesiredTasks > 0
}

const missing = firstMissing('docker', 'namespaces', 'nftables')

testUnless(missing).serial(
  'the docker CLI manages twelve stacks from first deployment to removal',
  async (t) => {
    t.timeout(900_000)
    t.deepEqual(
      readdirSync(STACKS_DIRECTORY).filter((name) => /^\w+\.yml$/.test(name)),
      NAMES.map((name) => `${name}.yml`),
    )
    using hosts = new TestHosts('skt-k', '172.31.98', 2)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    const first = swarm.node(0)
    const directory = join(swarm.directory, 'place')
    mkdirSync(directory)
    writeFileSync(join(directory, 'marker'), '')
    const text = join(swarm.directory, 'text')
    writeFileSync(text, 'of all stacks')
    const user = new User(first, directory)

    await user.docker(t, 'node', 'update', '--label-add', 'disk=fast', await nodeIdOf(first))
    await user.docker(t, 'network', 'create', '--driver', 'overlay', 'front')
    await user.docker(t, 'secret', 'create', 'key-of-all', text)
    await user.docker(t, 'config', 'create', 'shared', text)

    for (const name of NAMES) await user.deploy(t, name, '1')
    await user.untilRunning('1')

    const scaled = Object.entries(STACKS).map(([name, stack]) => `${name}_${stack.scale}`)
    await user.docker(t, 'service', 'scale', '--detach', ...scaled)
    await user.untilRunning('1')

    for (const name of NAMES) await user.deploy(t, name, '2')
    await user.untilRunning('2')

    // The stack's name is free immediately, even though its tasks are still stopping.
    await user.docker(t, 'stack', 'rm', 'blog')
    await user.deploy(t, 'blog', '2')
    await user.untilRunning('2')

    await user.docker(t, 'stack', 'rm', ...NAMES)
    const remaining = async (kind: string): Promise<string[]> => {
      const names = (await user.docker(t, kind, 'ls', '--format', '{{.Name}}')).split('\n')
      return names.filter((name) => NAMES.some((stack) => name.startsWith(`${stack}_`)))
    }
    for (const kind of ['service', 'secret', 'config', 'stack'])
      t.deepEqual(await remaining(kind), [], kind)
    await until('the networks to be removed', async () => (await remaining('network')).length === 0)
    t.true((await remaining('volume')).includes('blog_data'))
  },
)
