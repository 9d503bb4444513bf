/**
 * Twelve stacks (`../testdata/stacks/`), which together use what public stack files do: deployed, scaled, updated and
 * removed by the docker CLI. Each service looks for itself whether it got what its file promises, and
 * serves only then, so a stack that runs is right.
 */
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { api, run, until } from '../../scripts/daemon-process.ts'
import type { CommandResult, Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { nodeIdOf } from '../harness/web.ts'

const FILES = join(import.meta.dirname, '../testdata/stacks')
/** Of all services together, on a machine that does nothing else. */
const PATIENCE_MS = 120_000

/** Each stack, and what it is scaled to; its files are its name and those behind it. */
const STACKS: Readonly<Record<string, { readonly scaled: string; readonly more?: string }>> = {
  agent: { scaled: 'page=2' },
  blog: { scaled: 'site=3' },
  broker: { scaled: 'broker=2' },
  files: { scaled: 'share=2' },
  metrics: { scaled: 'collector=1' },
  private: { scaled: 'one=2' },
  proxy: { scaled: 'behind=2' },
  rolling: { scaled: 'api=2' },
  search: { scaled: 'node=1' },
  shared: { scaled: 'second=1', more: 'shared.north.yml' },
  vault: { scaled: 'vault=2' },
  worker: { scaled: 'worker=2' },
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

interface TaskOfService {
  readonly ServiceID: string
  readonly DesiredState: string
  readonly Spec: ServiceJson['Spec']['TaskTemplate']
}

/** Somebody with a docker CLI, in the folder of the stacks. */
class User {
  readonly #daemon: Daemon
  readonly #place: string

  constructor(daemon: Daemon, place: string) {
    this.#daemon = daemon
    this.#place = place
  }

  async docker(t: ExecutionContext, ...words: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.#run(words, {})
    t.is(code, 0, `docker ${words.join(' ')}\n${stdout}${stderr}`)
    return stdout.trim()
  }

  async deploy(t: ExecutionContext, name: string, version: string): Promise<void> {
    const files = [`${name}.yml`, STACKS[name]?.more ?? []].flat()
    const words = files.flatMap((file) => ['--compose-file', join(FILES, file)])
    const values = { VERSION: version, PLACE: this.#place }
    const { code, stderr } = await this.#run(['stack', 'deploy', ...words, name], values)
    t.is(code, 0, `docker stack deploy ${name}: ${stderr}`)
  }

  /** Waits until all replicas of all stacks run, with this version where they have one. */
  async untilRunning(version: string): Promise<void> {
    const { socket } = this.#daemon
    try {
      await until(
        `all stacks to run version ${version}`,
        async () => {
          const services = (await api(socket, 'GET', '/services?status=true')) as ServiceJson[]
          const tasks = (await api(socket, 'GET', '/tasks')) as TaskOfService[]
          const late = services.filter((service) => !isThere(service, tasks, version))
          if (late.length === 0) return true
          throw new Error(late.map(({ Spec }) => Spec.Name).join(', '))
        },
        PATIENCE_MS,
      )
    } catch (error) {
      throw new Error(await this.#account(), { cause: error })
    }
  }

  /** What tasks say that do not run. */
  async #account(): Promise<string> {
    const lists = await Promise.all(
      NAMES.map((name) => this.#run(['stack', 'ps', '--no-trunc', name], {})),
    )
    const lines = lists.flatMap(({ stdout }) => stdout.split('\n'))
    return lines.filter((line) => !/Running +Running|^ID /.test(line)).join('\n')
  }

  #run(words: readonly string[], env: Readonly<Record<string, string>>): Promise<CommandResult> {
    return run('docker', ['--host', `unix://${this.#daemon.socket}`, ...words], { env })
  }
}

function isThere(service: ServiceJson, all: readonly TaskOfService[], version: string): boolean {
  const { RunningTasks, DesiredTasks } = service.ServiceStatus
  const tasks = all.filter(({ ServiceID, DesiredState }) => {
    return ServiceID === service.ID && DesiredState === 'running'
  })
  const isCurrent = tasks.every(({ Spec: { ContainerSpec } }) => {
    const variable = ContainerSpec.Env?.find((each) => each.startsWith('VERSION='))
    return variable === undefined || variable === `VERSION=${version}`
  })
  const isUpdating = service.UpdateStatus?.State === 'updating'
  return isCurrent && !isUpdating && RunningTasks === DesiredTasks && DesiredTasks > 0
}

const lack = firstMissing('docker', 'namespaces', 'nftables')

testUnless(lack).serial(
  'docker runs twelve stacks from the first deployment to the removal',
  async (t) => {
    t.timeout(900_000)
    t.deepEqual(
      readdirSync(FILES).filter((name) => /^\w+\.yml$/.test(name)),
      NAMES.map((name) => `${name}.yml`),
    )
    using hosts = new TestHosts('skt-k', '172.31.98', 2)
    await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
    const first = swarm.node(0)
    const place = join(swarm.directory, 'place')
    mkdirSync(place)
    writeFileSync(join(place, 'marker'), '')
    const text = join(swarm.directory, 'text')
    writeFileSync(text, 'of all stacks')
    const user = new User(first, place)

    await user.docker(t, 'node', 'update', '--label-add', 'disk=fast', await nodeIdOf(first))
    await user.docker(t, 'network', 'create', '--driver', 'overlay', 'front')
    await user.docker(t, 'secret', 'create', 'key-of-all', text)
    await user.docker(t, 'config', 'create', 'shared', text)

    for (const name of NAMES) await user.deploy(t, name, '1')
    await user.untilRunning('1')

    const scaled = Object.entries(STACKS).map(([name, stack]) => `${name}_${stack.scaled}`)
    await user.docker(t, 'service', 'scale', '--detach', ...scaled)
    await user.untilRunning('1')

    for (const name of NAMES) await user.deploy(t, name, '2')
    await user.untilRunning('2')

    // Its name is free at once, although tasks are stopping still.
    await user.docker(t, 'stack', 'rm', 'blog')
    await user.deploy(t, 'blog', '2')
    await user.untilRunning('2')

    await user.docker(t, 'stack', 'rm', ...NAMES)
    const left = async (kind: string): Promise<string[]> => {
      const names = (await user.docker(t, kind, 'ls', '--format', '{{.Name}}')).split('\n')
      return names.filter((name) => NAMES.some((stack) => name.startsWith(`${stack}_`)))
    }
    for (const kind of ['service', 'secret', 'config', 'stack'])
      t.deepEqual(await left(kind), [], kind)
    await until('the networks to be gone', async () => (await left('network')).length === 0)
    t.true((await left('volume')).includes('blog_data'))
  },
)
