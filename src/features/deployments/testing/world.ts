/** A swarm with the real API, leader loops and control plane, and simulated nodes. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import type { Problem } from '../../../api/problems/problem.ts'
import type { ApiFixture } from '../../../api/testing/fixture.ts'
import { until } from '../../../base/testing/until.ts'
import { run } from '../../../cli/run.ts'
import { manager } from '../../../cli/testing/skein.ts'
import { withoutEncryption } from '../../../cli/testing/without-encryption.ts'
import { contentOf } from '../../../control/commands/secret-commands.ts'
import { FakeSwarm } from '../../../control/testing/fake-swarm.ts'
import type { Caller } from '../../../http/callers.ts'
import { fileReferences } from '../../../store/specs/file-references.ts'
import type { Service } from '../../../store/tables/services.ts'
import type { Task } from '../../../store/tables/tasks.ts'
import type { StoreView } from '../../../store/view.ts'
import { historyOf } from '../history.ts'
import { deploymentProblems } from '../problems.ts'

interface Client {
  readonly ctrlC: AbortController
  output: string
  /** Waits for the command to exit with this status, and resolves to its output. */
  end(expected?: number): Promise<string>
}

/** The members are arrow functions, so that tests can destructure it. The stack is called `s`. */
class World {
  readonly #t: ExecutionContext
  readonly swarm: FakeSwarm
  readonly store: StoreView
  readonly fixture: ApiFixture
  /** The user of the next requests. */
  caller: Caller = { user: 'ann', access: 'change' }
  #fileCount = 0

  constructor(t: ExecutionContext, swarm: FakeSwarm, store: StoreView, fixture: ApiFixture) {
    this.#t = t
    this.swarm = swarm
    this.store = store
    this.fixture = fixture
  }

  /** Runs the simulated nodes until the condition holds. */
  readonly waitFor = async (condition: () => unknown): Promise<void> => {
    await until(async () => {
      const isMet = Boolean(condition())
      await this.swarm.settle(200, 20)
      return isMet
    })
  }

  #start(line: string): Client {
    const state = { ctrlC: new AbortController(), output: '', code: -1 }
    const write = (text: string): void => void (state.output += text)
    const exit = run(line.split(' '), {
      console: { isTerminal: false, columns: 80, write, writeError: write },
      environment: { SKEIN_HOST: `unix://${this.fixture.socketPath}` },
      now: Date.now,
      interruption: () => state.ctrlC.signal,
    }).then((code) => (state.code = code))
    const end = async (expected = 0): Promise<string> => {
      await Promise.all([exit, this.waitFor(() => state.code !== -1)])
      this.#t.is(state.code, expected, `${line}: ${state.output}`)
      return state.output
    }
    return Object.assign(state, { end })
  }

  readonly skein = (line: string, expected = 0): Promise<string> => this.#start(line).end(expected)

  readonly deploy = (project: object, command = 'deploy', stack = 's'): Client => {
    const file = join(this.fixture.components.dataDirectory, `${this.#fileCount++}.yml`)
    writeFileSync(file, JSON.stringify(project))
    const resolution = command.includes('--resolve-image') ? '' : ' --resolve-image=never'
    return this.#start(`${command}${resolution} -c ${file} ${stack}`)
  }

  readonly service = (name: string): Service | undefined =>
    this.store.find('services', 'name', `s_${name}`)[0]

  readonly image = (name: string): string | undefined =>
    this.service(name)?.spec.TaskTemplate.ContainerSpec.Image

  readonly states = (): string[] => historyOf(this.store, 's').map(({ state }) => state)

  readonly problems = (): Problem[] =>
    deploymentProblems(this.store).filter(({ Intended }) => !Intended)

  /** Lets the migration of a version complete. */
  readonly finish = (version: number): void =>
    void this.swarm.behaviours.set(`migrate:${version}`, 'complete')

  readonly runs = (): number => this.#migrations().length

  readonly isMigrating = (): boolean =>
    this.#migrations().some(({ status }) => status.state === 'running')

  #migrations(): Task[] {
    return this.store.list('tasks').filter(({ serviceName }) => serviceName === 's_migrate')
  }

  /** Returns the content of the app's secrets and configs. */
  readonly files = (): string[] =>
    fileReferences(this.service('app')?.spec.TaskTemplate.ContainerSpec as never).map(
      ({ kind, id }) =>
        Buffer.from(contentOf(this.store.get(`${kind}s`, id) as never) as never).toString(),
    )
}

export async function setUp(t: ExecutionContext): Promise<World> {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.write([
    { type: 'create', table: 'managerKeys', object: { id: 'n0', box: new Uint8Array() } },
  ])
  const { store, proposer } = withoutEncryption(swarm)
  const leaderFailures = { fetch: () => Promise.resolve([]) }
  const fixture = await manager({
    context: () => ({ nodeId: 'n0', store, proposer, leaderFailures }),
    replica: { store, proposer },
    callers: { identify: () => world.caller },
  })
  t.teardown(() => Promise.all([fixture.close(), swarm.depose()]))
  const world: World = new World(t, swarm, store, fixture)
  return world
}

export const QUICK = { update_config: { monitor: '1ms' }, rollback_config: { monitor: '1ms' } }
export const AFTER_MIGRATION = { migrate: { condition: 'service_completed_successfully' } }

/** The migration runs until the test finishes it. */
export function shop(version: number, services = {}): object {
  const app = { image: `app:${version}`, depends_on: AFTER_MIGRATION, deploy: QUICK }
  return {
    services: {
      migrate: {
        image: `migrate:${version}`,
        deploy: { mode: 'replicated-job', restart_policy: { condition: 'none' } },
      },
      app: { ...app, secrets: ['key'], configs: ['settings'] },
      ...services,
    },
    secrets: { key: { content: `key ${version}` } },
    configs: { settings: { content: `settings ${version}` } },
  }
}

export async function withVersionOne(t: ExecutionContext, services = {}): Promise<World> {
  const world = await setUp(t)
  world.finish(1)
  t.regex(await world.deploy(shop(1, services)).end(), /Stack s converged/)
  return world
}
