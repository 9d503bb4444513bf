/**
 * The churn test exercises a three-node swarm for many rounds, then checks that no resource count
 * has grown since the first rounds (`growth.ts`). `run.ts` starts it in a sandbox with the seed and
 * the number of rounds, and interrupts it by closing the IPC channel.
 */
import { mkdirSync } from 'node:fs'
import { errorText } from '../../src/base/errors.ts'
import { seededRandom } from '../../src/base/random.ts'
import { skeinOk, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { probeEnvironment, takeSnapshot, tempDirectory } from './measurements.ts'
import { findGrowth, type Growth, type Snapshot } from './growth.ts'
import { User } from './user.ts'

const NODES = ['n1', 'n2', 'n3']
/** Number of log lines printed per daemon after a failure. */
const LOG_LINES = 20
/** The exit code that shells use for Ctrl-C. */
const EXIT_INTERRUPTED = 130

const [seed = 0, rounds = 0] = process.argv.slice(2).map(Number)

/** Runs all rounds and returns a snapshot taken after each one. */
async function churn(hosts: TestHosts, swarm: HostSwarm): Promise<Snapshot[]> {
  await swarm.start()
  await swarm.form(2)
  await swarm.loadImage()
  const first = swarm.node(0)
  await skeinOk(first, 'service', 'create', '--detach', '--name', 'base', '--mode', 'global', IMAGE)
  const user = new User(swarm, seededRandom(seed))
  const snapshots: Snapshot[] = []
  for (let round = 1; round <= rounds; round += 1) {
    const startedMs = performance.now()
    await user.round(round)
    await swarm.untilRunning(first, NODES.length)
    snapshots.push(await takeSnapshot(hosts, swarm, user.tasks))
    print(`round ${round} of ${rounds}: ${((performance.now() - startedMs) / 1000).toFixed(1)} s`)
  }
  return snapshots
}

/** Returns true if nothing grew. The swarm is removed whatever the outcome. */
async function runChurnTest(): Promise<boolean> {
  const interrupted = new Promise<never>((_, fail) => {
    const interrupt = (): void => fail(new Error('interrupted'))
    if (process.connected) process.once('disconnect', interrupt)
    else interrupt()
  })
  using hosts = new TestHosts('skt-c', '172.31.90', NODES.length)
  await using swarm = new HostSwarm(
    hosts,
    NODES.length,
    NODES.map((name) => ({ env: probeEnvironment(name) })),
  )
  for (const daemon of swarm.daemons) mkdirSync(tempDirectory(daemon.options.name))
  try {
    const snapshots = await Promise.race([churn(hosts, swarm), interrupted])
    const grown = findGrowth(snapshots)
    for (const growth of grown) print(describeGrowth(growth, snapshots))
    if (grown.length === 0) print('no leaks found')
    return grown.length === 0
  } catch (error) {
    print(`churn: ${errorText(error)}`)
    if (process.connected) for (const daemon of swarm.daemons) print(logTail(daemon))
    return false
  }
}

/** Describes the growth, with the value after each round. */
function describeGrowth(
  { scope, metric, from, to, allowed }: Growth,
  snapshots: readonly Snapshot[],
): string {
  const history = snapshots.map((round) => round[scope]?.[metric] ?? 0).join(' ')
  return `${scope}: ${metric} grew from ${from} to ${to} (allowed: ${allowed} more): ${history}`
}

function logTail(daemon: Daemon): string {
  const lines = daemon.log().trimEnd().split('\n').slice(-LOG_LINES)
  return [`--- ${daemon.options.name}`, ...lines].join('\n')
}

function print(text: string): void {
  process.stdout.write(`${text}\n`)
}

const hasPassed = await runChurnTest()
process.exit(process.connected ? Number(!hasPassed) : EXIT_INTERRUPTED)
