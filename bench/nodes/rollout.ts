/** Starts a global service on a swarm in which only the leader has the image, and measures it. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { IMAGE } from '../../cluster-tests/harness/swarm.ts'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { TICKS_PER_SECOND, machineCpuSeconds } from '../cpu-time.ts'
import { markdownTable } from '../statistics.ts'
import { MANAGERS, type GrowingSwarm } from './growing-swarm.ts'

export const CREATE_GLOBAL = ['service', 'create', '--detach', '--mode', 'global', '--name']
export const ELECTED = /"this node is the leader"/
const LOST_LINK = /"reachable":false.*"peer reachability changed"/
const SERVICE_TIMEOUT_MS = 300_000

export interface Rollout {
  readonly nodes: number
  readonly seconds: number
  /** Failed links and elections count from the start of the swarm. The first leader does not. */
  readonly failedLinks: number
  readonly elections: number
  /** By kind of process. */
  readonly cpuSeconds: ReadonlyMap<string, number>
}

export async function rollOut(growing: GrowingSwarm): Promise<Rollout> {
  const { swarm, members } = growing
  const leader = await swarm.leader(members.slice(0, MANAGERS))
  await swarm.loadImage(leader)
  const before = readCpuSeconds(members, leader)
  const startMs = performance.now()
  await skeinOk(leader, ...CREATE_GLOBAL, 'before', '--publish', '8080:80', IMAGE)
  await untilRunning(growing, leader, members.length)
  const seconds = (performance.now() - startMs) / 1_000
  const after = [...readCpuSeconds(members, leader)]
  return {
    nodes: members.length,
    seconds,
    failedLinks: growing.countLogLines(LOST_LINK),
    elections: growing.countLogLines(ELECTED) - 1,
    cpuSeconds: new Map(after.map(([kind, used]) => [kind, used - (before.get(kind) ?? 0)])),
  }
}

export function formatRollout(rollout: Rollout): string {
  const { nodes, seconds, failedLinks, elections, cpuSeconds } = rollout
  const table = markdownTable([
    ['Processes', 'CPU time (s)'],
    ...[...cpuSeconds].map(([kind, used]) => [kind, used.toFixed(1)]),
  ])
  const time = `A global service ran on all ${nodes} nodes after ${seconds.toFixed(1)} s.`
  return `${time} Failed links: ${failedLinks}. Elections: ${elections}.\n\n${table}`
}

/** Polls once a second, because each poll takes CPU time from an overloaded manager. */
export async function untilRunning(
  { swarm }: GrowingSwarm,
  manager: Daemon,
  count: number,
): Promise<void> {
  const isRunning = async (): Promise<boolean> => {
    await sleep(1_000)
    return (await swarm.running(manager)).length === count
  }
  await until(`${count} running tasks`, isRunning, SERVICE_TIMEOUT_MS)
}

function readCpuSeconds(members: readonly Daemon[], leader: Daemon): Map<string, number> {
  const followers = members.slice(0, MANAGERS).filter((daemon) => daemon !== leader)
  return new Map([
    ['Leader', sumCpuSeconds([leader], 'own')],
    ['Other managers', sumCpuSeconds(followers, 'own')],
    ['Workers', sumCpuSeconds(members.slice(MANAGERS), 'own')],
    ['Child processes that have exited', sumCpuSeconds(members, 'children')],
    ['Whole machine', machineCpuSeconds()],
  ])
}

/** Adds up user and system time. See proc_pid_stat(5) for the fields. */
function sumCpuSeconds(daemons: readonly Daemon[], whose: 'own' | 'children'): number {
  const first = whose === 'own' ? 11 : 13
  const ticks = daemons.flatMap(({ pid }) => readStatFields(pid).slice(first, first + 2))
  return ticks.reduce((sum, count) => sum + count, 0) / TICKS_PER_SECOND
}

/** Returns the fields that follow the process's name. */
function readStatFields(pid: number): number[] {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  return stat.replace(/^.*\)/, '').trim().split(/\s+/).map(Number)
}
