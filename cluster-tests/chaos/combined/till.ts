/** A service with replicas at each site and a port in host mode, whose updates begin at one site. */
import type { Problem } from '../../../src/api/problems/problem.ts'
import type { Machine } from '../../harness/machine.ts'
import { listContainers } from '../../harness/processes.ts'
import { CANARY_SITE, SITES, siteOf } from '../plan.ts'
import { SERVER, TILL, createCommand } from '../workloads.ts'
import type { World } from '../world.ts'
import type { Feature } from './feature.ts'
import { REPORT_START, type Start } from './start-log.ts'

const COUNT_LABEL = 'skein.replicas-per-site'

/** An update that has yet to be promoted or rolled back. */
interface Trial {
  readonly version: string
  readonly outcome: 'promoted' | 'aborted' | 'failed'
  readonly isAcknowledged: boolean
}

export class Till implements Feature {
  /** The versions that may run outside the site of the canaries. */
  readonly promoted = new Set<string>()
  readonly #world: World
  #trial: Trial | undefined
  #perSite = 1

  constructor(world: World) {
    this.#world = world
  }

  async setUp(manager: Machine): Promise<void> {
    const world = this.#world
    const version = world.newValue()
    const flags = [
      ...['--label', `${COUNT_LABEL}=1`, '--env', `VERSION=${version}`],
      ...['--label', `skein.update.first=node.labels.skein.site==${CANARY_SITE}`],
      ...['--publish', `mode=host,published=${TILL.port},target=80`],
    ]
    const script = `${REPORT_START}\n${SERVER}`
    this.promoted.add(version)
    await world.must(manager, ...createCommand({ name: TILL.name, flags, script }))
    world.expectations.record(TILL.name, 'version', version, true)
    world.expectations.record(TILL.name, 'replicas', String(SITES.length), true)
  }

  /** Switches between one and two replicas at each site. */
  async scale(manager: Machine): Promise<void> {
    this.#perSite = 3 - this.#perSite
    const isDone = await this.#update(manager, '--label-add', `${COUNT_LABEL}=${this.#perSite}`)
    const total = String(this.#perSite * SITES.length)
    this.#world.expectations.record(TILL.name, 'replicas', total, isDone)
    if (isDone) this.#world.tally.add('sites', 'scaled')
  }

  /** Returns the new version. The previous trial must have ended. */
  async startCanary(manager: Machine, outcome: Trial['outcome']): Promise<string> {
    const version = this.#world.newValue()
    const variables = [`VERSION=${version}`, `BROKEN=${outcome === 'failed' ? '1' : ''}`]
    const flags = variables.flatMap((variable) => ['--env-add', variable])
    this.#trial = { version, outcome, isAcknowledged: await this.#update(manager, ...flags) }
    if (this.#trial.isAcknowledged) this.#world.tally.add('canaries', 'started')
    return version
  }

  /** Promotes or aborts the trial, if the manager shows it. Without `--force`, it may be too early. */
  async decide(manager: Machine, ...flags: readonly string[]): Promise<void> {
    const [world, trial] = [this.#world, this.#trial]
    const [shown] = await Promise.allSettled([canaryState(manager)])
    if (trial === undefined || trial.outcome === 'failed') return
    if (shown.status === 'rejected' || shown.value === undefined) return
    const isPromoted = trial.outcome === 'promoted'
    if (isPromoted) this.promoted.add(trial.version)
    const command = ['service', isPromoted ? 'promote' : 'rollback', '-d', ...flags, TILL.name]
    const isDone = await world.attempt(manager, ...command)
    if (isPromoted) world.expectations.record(TILL.name, 'version', trial.version, isDone)
    if (!isDone) return
    world.tally.add('canaries', trial.outcome)
    this.#trial = undefined
  }

  async settle(manager: Machine, problems: readonly Problem[]): Promise<string[]> {
    const state = await canaryState(manager)
    if (state === 'waiting') await this.decide(manager)
    if (state !== undefined) return [`the canaries are ${state}`]
    const failure = problems.find(
      ({ Kind, Subject }) => Kind === 'rollout-failed' && Subject === TILL.name,
    )
    if (failure !== undefined) {
      this.#world.note(`  ${failure.Kind}: ${failure.Subject}: ${failure.Reason}`)
      if (this.#trial !== undefined) this.#world.tally.add('canaries', 'failed')
      this.#trial = undefined
      // This keeps the old version after a rollback, and resumes a paused update.
      await this.#update(manager)
    }
    if (this.#trial?.outcome === 'failed' && this.#trial.isAcknowledged)
      return [`status has not reported the failure of the canary ${this.#trial.version}`]
    const counts = SITES.map((site) => versionsAt(site).length)
    return new Set(counts).size === 1 ? [] : [`the sites run ${counts.join(' and ')} tills`]
  }

  #update(manager: Machine, ...flags: readonly string[]): Promise<boolean> {
    return this.#world.attempt(manager, 'service', 'update', '-d', ...flags, TILL.name)
  }
}

async function canaryState(manager: Machine): Promise<string | undefined> {
  const { Services } = await manager.replica()
  return Services?.Put?.find(({ Name }) => Name === TILL.name)?.Update?.Canary
}

/** Returns the version of each till that runs at a site. */
export function versionsAt(site: string): string[] {
  return listContainers()
    .filter(({ env }) => env.get('SERVICE') === TILL.name && siteOf(env.get('NODE') ?? '') === site)
    .map(({ env }) => env.get('VERSION') ?? '')
}

export function escapedCanaries(starts: readonly Start[], promoted: ReadonlySet<string>): string[] {
  return starts
    .filter(({ service, node }) => service === TILL.name && siteOf(node) !== CANARY_SITE)
    .flatMap(({ version, node }) => (promoted.has(version) ? [] : `${version} ran on ${node}`))
}

export function movedSlots(starts: readonly Start[]): string[] {
  const tills = starts.filter(({ service }) => service === TILL.name)
  return [...Map.groupBy(tills, ({ slot }) => slot)].flatMap(([slot, runs]) => {
    const sites = new Set(runs.map(({ node }) => siteOf(node)))
    return sites.size === 1 ? [] : `slot ${slot} ran at ${[...sites].join(' and ')}`
  })
}
