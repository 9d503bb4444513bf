/**
 * The leak test exercises a three-node swarm for many rounds, then checks that no resource count
 * has grown since the first rounds (`growth.ts`). Daemons are never restarted, because that
 * would hide a leak.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { errorText } from '../../../src/base/errors.ts'
import { seededRandom } from '../../../src/base/random.ts'
import { skeinOk } from '../../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../../harness/hosts.ts'
import { IMAGE } from '../../harness/swarm.ts'
import { probeEnvironment, takeSnapshot, tempDirectory } from './measurements.ts'
import { findGrowth, type Growth, type Snapshot } from './growth.ts'
import { User } from './user.ts'

const NODES = ['n1', 'n2', 'n3']

export interface LeakTestOptions {
  readonly seed: number
  readonly rounds: number
}

/** Runs all rounds and returns a snapshot taken after each one. */
async function churn(
  hosts: TestHosts,
  swarm: HostSwarm,
  { seed, rounds }: LeakTestOptions,
): Promise<Snapshot[]> {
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
export async function runLeakTest(
  options: LeakTestOptions,
  interrupted: Promise<never>,
): Promise<boolean> {
  using hosts = new TestHosts('skt-c', '172.31.90', NODES.length)
  await using swarm = new HostSwarm(
    hosts,
    NODES.length,
    NODES.map((name) => ({ env: probeEnvironment(name) })),
  )
  for (const daemon of swarm.daemons) mkdirSync(tempDirectory(daemon.options.name))
  try {
    const snapshots = await Promise.race([churn(hosts, swarm, options), interrupted])
    const grown = findGrowth(snapshots)
    for (const growth of grown) print(describeGrowth(growth, snapshots))
    if (grown.length === 0) print('no leaks found')
    return grown.length === 0
  } catch (error) {
    print(errorText(error))
    return false
  } finally {
    writeFileSync(join(tmpdir(), 'logs', 'daemons.log'), swarm.logs())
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

function print(text: string): void {
  process.stdout.write(`${text}\n`)
}
