/**
 * The churn test: people use a swarm of three nodes, round after round, and in the end there must be
 * no more of anything than after the first rounds (`growth.ts`). `run.ts` starts it in a world of
 * its own, with the seed and the number of rounds, and interrupts it by closing the channel.
 */
import { mkdirSync } from 'node:fs'
import { errorText } from '../../src/base/errors.ts'
import { seededRandom } from '../../src/base/random.ts'
import { skeinOk } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { environmentOf, snapshot, temporaryOf } from './figures.ts'
import { growthOf } from './growth.ts'
import type { Growth, Snapshot } from './growth.ts'
import { User } from './user.ts'

const NODES = ['n1', 'n2', 'n3']
/** Of each daemon, after a failure. */
const LOG_LINES = 20
/** As shells say it of Ctrl-C. */
const INTERRUPTED = 130

const [seed = 0, rounds = 0] = process.argv.slice(2).map(Number)

/** Uses a swarm for all rounds, and gives what there was after each. */
async function churn(hosts: TestHosts, swarm: HostSwarm): Promise<Snapshot[]> {
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const first = swarm.node(0)
  await skeinOk(first, 'service', 'create', '--detach', '--name', 'base', '--mode', 'global', IMAGE)
  const user = new User(swarm, seededRandom(seed))
  const seen: Snapshot[] = []
  for (let round = 1; round <= rounds; round += 1) {
    const beganMs = performance.now()
    await user.round(round)
    await swarm.untilRunning(first, NODES.length)
    seen.push(await snapshot(hosts, swarm, user.tasks))
    say(`round ${round} of ${rounds}: ${((performance.now() - beganMs) / 1000).toFixed(1)} s`)
  }
  return seen
}

/** Whether nothing grew. Nothing is left of the swarm then, however it went. */
async function passes(): Promise<boolean> {
  const interrupted = new Promise<never>((_, fail) => {
    const interrupt = (): void => fail(new Error('interrupted'))
    if (process.connected) process.once('disconnect', interrupt)
    else interrupt()
  })
  using hosts = new TestHosts('skt-c', '172.31.90', NODES.length)
  await using swarm = new HostSwarm(
    hosts,
    NODES.length,
    NODES.map((name) => ({ env: environmentOf(name) })),
  )
  for (const daemon of swarm.daemons) mkdirSync(temporaryOf(daemon.options.name))
  try {
    const seen = await Promise.race([churn(hosts, swarm), interrupted])
    const grown = growthOf(seen)
    for (const growth of grown) say(describe(growth, seen))
    if (grown.length === 0) say('nothing has grown')
    return grown.length === 0
  } catch (error) {
    say(`churn: ${errorText(error)}`)
    if (process.connected) for (const daemon of swarm.daemons) say(lastWords(daemon))
    return false
  }
}

/** The growth, and the figure after each round. */
function describe({ place, what, from, to, allowed }: Growth, seen: readonly Snapshot[]): string {
  const all = seen.map((one) => one[place]?.[what] ?? 0).join(' ')
  return `${place}: ${what} grew from ${from} to ${to} (allowed: ${allowed} more): ${all}`
}

function lastWords(daemon: Daemon): string {
  const lines = daemon.log().trimEnd().split('\n').slice(-LOG_LINES)
  return [`--- ${daemon.options.name}`, ...lines].join('\n')
}

function say(text: string): void {
  process.stdout.write(`${text}\n`)
}

const hasPassed = await passes()
process.exit(process.connected ? Number(!hasPassed) : INTERRUPTED)
