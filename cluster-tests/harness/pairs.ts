/** Services with a standby at a test site. */
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { until } from '../../scripts/daemon-process.ts'
import type { StandbyJson } from '../../src/api/standbys/standby-json.ts'
import type { Machine } from './machine.ts'
import { runningTasks } from './running-tasks.ts'
import { AT_SITE, type Site, type SiteContainer } from './site.ts'
import { IMAGE } from './swarm.ts'

export const DELAY_MS = 5_000
export const WITH_STANDBY = [...AT_SITE, '--label', `skein.standby=${DELAY_MS}ms`]
export const JOURNAL_PORT = 8081
const WATCH_INTERVAL_MS = 200
/** `DataTakenAt` is rounded to this. */
const ROUNDING_MS = 1_000

/** Appends its node's name to a file in its volume at each start, and serves that file. */
const JOURNAL = `trap exit TERM; echo $NODE >>/data/index.html; sync /data/index.html /data
httpd -f -h /data & wait`

export interface TestPair {
  readonly primary: Machine
  readonly standby: Machine
  readonly container: SiteContainer
}

export async function createJournal(site: Site): Promise<TestPair> {
  await site.ok(
    ...['service', 'create', '--detach', '--name', 'journal', ...WITH_STANDBY],
    ...['--mount', 'src=journal,dst=/data', '--publish', `${JOURNAL_PORT}:80`],
    ...[IMAGE, 'sh', '-c', JOURNAL],
  )
  return untilPaired(site, 'journal')
}

/** Waits for an answer through this machine, and returns the nodes on which the data has run. */
export async function readJournal(site: Site, { daemon }: Machine): Promise<string[]> {
  const text = await until('the journal', () => site.get(daemon.host, JOURNAL_PORT))
  return text.split('\n')
}

/** Waits until the service has one container, and another machine is ready to replace it. */
export function untilPaired(site: Site, service: string): Promise<TestPair> {
  return until(`a ready standby for ${service}`, async () => {
    const container = await site.onlyContainer(service)
    const others = site.machines.filter(({ name, isUp }) => isUp && name !== container.node)
    const views = await Promise.all(others.map((machine) => standbyOf(machine, service)))
    const standby = others.find(({ name }, index) => {
      return views[index]?.Node === name && views[index].State === 'ready'
    })
    if (standby === undefined) throw new Error(JSON.stringify({ container, views }))
    return { primary: site.machine(container.node), standby, container }
  })
}

/** Waits until the takeover is complete. Before that, a primary that returns would call it off. */
export async function untilTakenOver(
  site: Site,
  service: string,
  by: Machine,
): Promise<SiteContainer> {
  return until(`${by.name} to take over ${service}`, async () => {
    if ((await standbyOf(by, service))?.Primary !== by.name) return undefined
    return site.containers(service).find(({ node }) => node === by.name)
  })
}

/** Waits until the standby is ready with a copy that was taken after this call. */
export async function untilNewCopy(standby: Machine, service: string): Promise<void> {
  const sinceMs = Date.now() + ROUNDING_MS
  await until(`a new copy of ${service}`, async () => {
    const view = await standbyOf(standby, service)
    if (view?.State === 'ready' && Date.parse(view.DataTakenAt ?? '') > sinceMs) return true
    throw new Error(JSON.stringify(view))
  })
}

/** Waits until the manager lists only the running container's task, and a ready standby for it. */
export function untilAdopted(site: Site, service: string): Promise<TestPair> {
  return until(`the adoption of ${service}`, async () => {
    const pair = await untilPaired(site, service)
    const listed = (await runningTasks(site.node(0), service)).map(({ ID }) => ID)
    const view = await standbyOf(site.machine(site.node(0).options.name), service)
    const isReady = view?.State === 'ready' && view.Node === pair.standby.name
    if (isReady && isDeepStrictEqual(listed, [pair.container.task])) return pair
    throw new Error(JSON.stringify({ container: pair.container, listed, view }))
  })
}

export async function standbyOf(
  machine: Machine,
  service: string,
): Promise<StandbyJson | undefined> {
  return (await machine.status()).Standbys?.find(({ Name }) => Name === `${service}.1`)
}

/** Returns every container that the service has during `action`, and for two delays after it. */
export async function containersDuring(
  site: Site,
  service: string,
  action: () => unknown,
): Promise<SiteContainer[]> {
  const seen = new Map<number, SiteContainer>()
  using _timer = setInterval(() => {
    for (const container of site.containers(service)) seen.set(container.pid, container)
  }, WATCH_INTERVAL_MS)
  await action()
  await sleep(2 * DELAY_MS)
  return [...seen.values()]
}
