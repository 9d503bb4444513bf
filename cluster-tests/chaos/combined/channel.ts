/** Publishes versions of a gated stack to a channel, which the swarm follows by itself. */
import type { Problem } from '../../../src/api/problems/problem.ts'
import { seededRandom, type Random } from '../../../src/base/random.ts'
import { ChannelServer, channelOf } from '../../harness/channels.ts'
import type { Machine } from '../../harness/machine.ts'
import { listContainers, type Container } from '../../harness/processes.ts'
import { loadImage } from '../commands.ts'
import { pick } from '../plan.ts'
import { IMAGES, KIOSK, SANDBOX_ADDRESS } from '../workloads.ts'
import type { World } from '../world.ts'
import type { Feature } from './feature.ts'
import { servicesOf, writeProject } from './gated-stack.ts'

const SERVICES = servicesOf(KIOSK)
const DIRECTORY = 'channel'

export class Channel implements Feature {
  readonly #world: World
  readonly #random = seededRandom(0)
  #newest = ''
  /** The last version that the swarm ran after it had healed. */
  #applied = ''

  constructor(world: World) {
    this.#world = world
  }

  async setUp(manager: Machine): Promise<void> {
    const server = await new ChannelServer(this.#world.path(DIRECTORY)).start(SANDBOX_ADDRESS)
    await this.publish(manager, this.#random)
    const options = ['--schedule', '*/10 * * * * *', '--timeout', '60s']
    await this.#world.must(manager, 'bundle', 'follow', '-d', ...options, server.origin)
  }

  async publish(manager: Machine, random: Random, { isBroken = false } = {}): Promise<void> {
    const world = this.#world
    const [image, version] = [pick(random, IMAGES), world.newValue()]
    const file = writeProject(world.path(KIOSK.name), KIOSK, { image, version, isBroken })
    const bundle = world.path(`${KIOSK.name}-${version}${isBroken ? '-broken' : ''}.skein`)
    if (!(await loadImage(world, manager, image))) return
    const pack = ['bundle', 'create', '--compose', '-c', file, '-o', bundle]
    if (!(await world.attempt(manager, ...pack))) return
    await world.must(manager, 'bundle', 'publish', world.path(DIRECTORY), bundle)
    this.#newest = version
    world.tally.add('channel', 'published')
  }

  /** The swarm must either run the newest version, or report it and run nothing of it. */
  async settle(manager: Machine, problems: readonly Problem[]): Promise<string[]> {
    const { State, LastResult } = await channelOf(manager.daemon)
    const state = `the channel is ${State}: ${LastResult?.Message}`
    if (State === 'updating' || State === 'rolling back') return [state]
    if (problems.some(({ Kind }) => Kind === 'channel-behind')) {
      this.#world.note(`  ${state}`)
      return [state, ...(await this.#catchUp(manager))]
    }
    if (
      problems.some(({ Kind, Subject }) => SERVICES.includes(Subject) && Kind.endsWith('-failed'))
    )
      await this.#publishFix(manager)
    const running = containers()
    const outdated = running.filter(({ env }) => env.get('VERSION') !== this.#newest)
    if (running.length === 0 || outdated.length > 0)
      return [`${state}; ${this.#newest} is the newest version`, ...outdated.map(describe)]
    if (this.#applied !== this.#newest) this.#world.tally.add('channel', 'applied')
    this.#applied = this.#newest
    return []
  }

  /** A check ends the wait of a postponed version. After it, a failure is that of the newest one. */
  async #catchUp(manager: Machine): Promise<string[]> {
    if (await this.#world.attempt(manager, 'bundle', 'check', KIOSK.name)) return []
    if ((await channelOf(manager.daemon)).State !== 'failed') return []
    const left = containers().filter(({ env }) => env.get('VERSION') === this.#newest)
    if (left.length > 0)
      return left.map((container) => `after the rollback, ${describe(container)}`)
    this.#world.tally.add('channel', 'rolled back')
    await this.#publishFix(manager)
    return []
  }

  async #publishFix(manager: Machine): Promise<void> {
    await this.publish(manager, this.#random)
    await this.#world.attempt(manager, 'bundle', 'check', KIOSK.name)
  }
}

function containers(): Container[] {
  return listContainers().filter(({ env }) => SERVICES.includes(env.get('SERVICE') ?? ''))
}

function describe({ env }: Container): string {
  return `${env.get('SERVICE')} runs ${env.get('VERSION')} on ${env.get('NODE')}`
}
