/** Deploys the gated stack from clients, which run in the background while faults happen. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Problem } from '../../../src/api/problems/problem.ts'
import type { DeploymentJson, StackHistoryJson } from '../../../src/api/stacks/deployment-json.ts'
import { seededRandom, type Random } from '../../../src/base/random.ts'
import { isActive } from '../../../src/store/tables/deployments.ts'
import type { Machine } from '../../harness/machine.ts'
import { loadImage, type ServiceJson } from '../commands.ts'
import { pick } from '../plan.ts'
import { Violation } from '../violations.ts'
import { IMAGES, SHOP } from '../workloads.ts'
import type { World } from '../world.ts'
import type { Feature } from './feature.ts'
import { servicesOf, writeProject, type Release } from './gated-stack.ts'

const SERVICES = servicesOf(SHOP)
/** A longer queue would outlast the timeouts of its clients. */
const CLIENTS_MAX = 3
/** Delays that reach each step of a deployment on a swarm without faults. */
const INTERRUPTION_DELAYS_MS = [1_500, 3_000, 6_000, 9_000, 12_000]

interface Options {
  readonly isBroken?: boolean
  readonly timeout?: string
  readonly interruption?: 'kill' | 'cancel' | 'detach'
}

interface Client {
  /** Undefined for a rollback. */
  readonly version: string | undefined
  /** The clients that have run at the same time, whose deployments may come first or last. */
  readonly rivals: Client[]
}

export class Deployments implements Feature {
  readonly #world: World
  readonly #random = seededRandom(0)
  readonly #running = new Set<Client>()
  /** `settle` awaits these, and so reports their errors. */
  readonly #results: Promise<void>[] = []
  #isBroken = false

  constructor(world: World) {
    this.#world = world
  }

  setUp(manager: Machine): Promise<void> {
    return this.start(manager, this.#random)
  }

  async start(manager: Machine, random: Random, options: Options = {}): Promise<void> {
    if (this.#running.size >= CLIENTS_MAX) return
    const launch = await this.#prepare(manager, random, options)
    launch?.()
  }

  async race(manager: Machine, random: Random): Promise<void> {
    const first = await this.#prepare(manager, random, {})
    const second = await this.#prepare(manager, random, {})
    first?.()
    second?.()
    if (first && second) this.#world.tally.add('deployments', 'raced')
  }

  rollBack(manager: Machine): void {
    this.#track(undefined, async () => {
      const isDone = await this.#world.attempt(manager, 'stack', 'rollback', SHOP.name)
      if (isDone) this.#world.tally.add('deployments', 'rolled back')
      return isDone
    })
  }

  async settle(manager: Machine, problems: readonly Problem[]): Promise<string[]> {
    if (this.#running.size > 0) return ['a client is still deploying']
    await Promise.all(this.#results.splice(0))
    const path = `/skein/stacks/${SHOP.name}/deployments`
    const { Deployments: history } = await manager.call<StackHistoryJson>('GET', path)
    // Without its client, only another deployment can end a wait for an upload.
    const active = history.find(({ State, Wait }) => isActive(State) && Wait?.For !== 'upload')
    if (active !== undefined) return [`deployment ${active.Number} is ${active.State}`]
    const failures = (await manager.status()).Problems.filter(isFailure)
    for (const { Kind, Subject, Reason } of failures) {
      this.#world.note(`  ${Kind}: ${Subject}: ${Reason}`)
      if (Kind === 'deployment-incomplete') this.#world.tally.add('deployments', 'found incomplete')
      if (this.#isBroken && Kind === 'job-failed')
        this.#world.tally.add('deployments', 'stopped by a failed migration')
    }
    if (failures.length === 0) {
      if (problems.length > 0) return []
      const versions = await deployedVersions(manager)
      if (new Set(versions).size === 1) return []
      checkMixedVersions(versions, history)
    }
    await this.start(manager, this.#random)
    return ['the stack needs another deployment']
  }

  /** Returns a function that starts the client. */
  async #prepare(
    manager: Machine,
    random: Random,
    { isBroken = false, timeout = '60s', interruption }: Options,
  ): Promise<(() => void) | undefined> {
    const world = this.#world
    const release = { image: pick(random, IMAGES), version: world.newValue(), isBroken }
    if (!(await loadImage(world, manager, release.image))) return undefined
    const isBundle = random.integer(3) === 0 && interruption !== 'detach'
    const command = await this.#sign(manager, release, isBundle)
    if (command === undefined) return undefined
    command.push('--timeout', timeout)
    const delayMs = pick(random, INTERRUPTION_DELAYS_MS)
    return () => {
      world.note(
        `${manager.name} starts to deploy ${release.version}${isBroken ? ' (broken)' : ''}`,
      )
      world.tally.add('deployments', 'started')
      this.#isBroken = isBroken
      this.#track(release.version, async () => {
        const isDone = await this.#deploy(manager, command, { interruption, delayMs })
        if (isDone) world.tally.add('deployments', 'finished')
        if (isDone && isBroken)
          throw new Violation('a failed migration fails its deployment', [release.version])
        return isDone
      })
    }
  }

  /** Signs in the foreground: two commands must not use the trust directory concurrently. */
  async #sign(
    manager: Machine,
    release: Release,
    isBundle: boolean,
  ): Promise<string[] | undefined> {
    const world = this.#world
    const folder = world.path(`${SHOP.name}-${release.version}`)
    const file = writeProject(folder, SHOP, release)
    if (!isBundle) {
      const isSigned = await world.attempt(manager, 'trust', 'sign', release.image)
      return isSigned ? ['deploy', '-c', file] : undefined
    }
    const bundle = `${folder}.skein`
    const pack = ['bundle', 'create', '--compose', '-c', file, '-o', bundle]
    return (await world.attempt(manager, ...pack)) ? ['bundle', 'apply', bundle] : undefined
  }

  /** Returns whether the client has reported that the deployment is complete. */
  async #deploy(
    manager: Machine,
    command: readonly string[],
    { interruption, delayMs }: { interruption: Options['interruption']; delayMs: number },
  ): Promise<boolean> {
    const world = this.#world
    if (interruption === 'detach') {
      if (await world.attempt(manager, ...command, '--detach'))
        world.tally.add('deployments', 'detached')
      return false
    }
    const kill = interruption === 'kill' ? AbortSignal.timeout(delayMs) : undefined
    const client = world.attemptWithin({ kill }, manager, command)
    if (interruption === 'cancel') {
      await Promise.race([client, sleep(delayMs)])
      if (await world.attempt(manager, 'stack', 'cancel', SHOP.name))
        world.tally.add('deployments', 'cancelled')
    }
    const isDone = await client
    if (!isDone && kill?.aborted === true) world.tally.add('deployments', 'clients killed')
    return isDone
  }

  #track(version: string | undefined, run: () => Promise<boolean>): void {
    const client = { version, rivals: [...this.#running] }
    for (const rival of client.rivals) rival.rivals.push(client)
    this.#running.add(client)
    const result = run().then((isDone) => this.#expect(client, isDone))
    this.#results.push(result)
    void Promise.allSettled([result]).then(() => this.#running.delete(client))
  }

  #expect(client: Client, isDone: boolean): void {
    const { expectations } = this.#world
    for (const service of SERVICES) {
      for (const each of [client, ...client.rivals]) {
        if (each.version === undefined) expectations.forget(service)
        else expectations.record(service, 'version', each.version, isDone && each === client)
      }
    }
  }
}

function isFailure({ Kind, Subject }: Problem): boolean {
  if (Subject === SHOP.name) return Kind === 'deployment-incomplete'
  return SERVICES.includes(Subject) && Kind.endsWith('-failed')
}

/** Only a rollback may leave different versions without a problem. @throws Violation */
function checkMixedVersions(versions: readonly string[], history: readonly DeploymentJson[]): void {
  const details = [
    `${SERVICES.join(', ')} have ${versions.join(', ')}`,
    ...history.map(({ Number, Command, State }) => `${Number}: ${Command}: ${State}`),
  ]
  const last = history.findIndex(isComplete)
  const later = last === -1 ? history : history.slice(0, last)
  if (!later.some(({ IsRollback }) => IsRollback))
    throw new Violation('a stack that is half deployed is finished or reported', details)
  // It leaves the migration alone, and may return to a stack that was half deployed.
  const [db, , app] = versions
  const isPlain = last === 1 && history[0]?.State === 'succeeded' && isComplete(history[2])
  if (isPlain && db !== app) throw new Violation('a rollback returns the whole stack', details)
}

function isComplete(deployment: DeploymentJson | undefined): boolean {
  return deployment?.State === 'succeeded' && !deployment.IsRollback
}

async function deployedVersions(manager: Machine): Promise<string[]> {
  const services = await manager.call<readonly ServiceJson[]>('GET', '/services')
  return SERVICES.map((name) => {
    const service = services.find(({ Spec }) => Spec.Name === name)
    const variables = service?.Spec.TaskTemplate.ContainerSpec.Env
    return variables?.find((variable) => variable.startsWith('VERSION=')) ?? 'nothing'
  })
}
