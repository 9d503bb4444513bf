/** The drills for what takes longer than a random fault lasts, or needs a healed swarm. */
import { defined } from '../../../src/base/assert.ts'
import type { Random } from '../../../src/base/random.ts'
import { whileWriting } from '../clients.ts'
import { recoverAll } from '../drills.ts'
import { inject } from '../faults.ts'
import { heal } from '../healing.ts'
import { CANARY_SITE, MANAGERS, SITES, pick, siteOf, type FeatureDrillKind } from '../plan.ts'
import { eventually, requireNone } from '../violations.ts'
import type { World } from '../world.ts'
import { untilReplaced } from './managers.ts'
import { versionsAt } from './till.ts'

type Drill = (world: World, random: Random) => Promise<void>

const DRILLS: Readonly<Record<FeatureDrillKind, Drill>> = {
  restore: (world, random) => world.backups.restore(random),
  async 'lose-two-managers'(world, random) {
    const start = random.integer(MANAGERS.length)
    const manager = (offset: number) => world.machine((start + offset) % MANAGERS.length)
    await inject(world, 'cut-power', manager(0))
    await untilReplaced(world, manager(2), manager(0))
    await inject(world, 'cut-power', manager(1))
    await eventually(world, 'the new manager has a vote', async () => {
      const change = ['node', 'update', '--label-add', `drill=${world.newValue()}`, manager(2).name]
      return (await world.attempt(manager(2), ...change)) ? [] : ['the swarm accepts no change']
    })
  },
  async 'update-offline-site'(world, random) {
    const managers = MANAGERS.map((index) => world.machine(index))
    const lost = defined(
      managers.find(({ name }) => siteOf(name) === CANARY_SITE),
      'a manager',
    )
    const manager = pick(
      random,
      managers.filter((machine) => machine !== lost),
    )
    const before = versionsAt(CANARY_SITE).join()
    await inject(world, 'cut-off-site', lost)
    await eventually(world, 'status reports an offline site', async () => {
      const kinds = (await manager.status()).Problems.map(({ Kind }) => Kind)
      return kinds.includes('site-offline') ? [] : [`the problems are [${kinds.join(', ')}]`]
    })
    const version = await world.till.startCanary(manager, 'promoted')
    await eventually(world, 'an offline site does not hold up the others', async () => {
      await world.till.decide(manager, '--force')
      const online = SITES.filter((site) => site !== CANARY_SITE).flatMap(versionsAt)
      const isUpdated = online.length > 0 && online.every((found) => found === version)
      return isUpdated ? [] : [`they run [${online.join(', ')}] instead of ${version}`]
    })
    await untilReplaced(world, manager, lost)
    const after = versionsAt(CANARY_SITE).join()
    requireNone('an offline site keeps its tasks', after === before ? [] : [`it runs [${after}]`])
    world.tally.add('sites', 'updated while offline')
  },
}

export async function runFeatureDrill(
  world: World,
  kind: FeatureDrillKind,
  random: Random,
): Promise<void> {
  world.note(`== DRILL ${kind}`)
  // The other drills write for themselves, because they depend on which rows exist.
  const isOutage = kind === 'lose-two-managers' || kind === 'update-offline-site'
  const databases = isOutage ? world.databases : []
  await whileWriting(world, { databases, random }, DRILLS[kind](world, random))
  world.note('== healing')
  await recoverAll(world)
  await heal(world)
  world.counts.drills += 1
}
