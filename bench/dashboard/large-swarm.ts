/** Measures how soon the overview paints a large swarm, and each change to it. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import { DashboardProcess, TestBrowser } from '../../cluster-tests/harness/browser.ts'
import { startFixture, type LocalSwarm } from '../../src/api/testing/fixture.ts'
import { summarise } from '../statistics.ts'
import { HISTORY, NODES, RUNNING_TASKS, RecordedSwarm, type Change } from './recorded-swarm.ts'

/** The pause that keeps one measurement's work out of the next. */
const PAUSE_MS = 300
const PAINT_TIMEOUT_MS = 60_000
const BATCH_SIZE = 100

/**
 * Runs in the page. `whenPainted` resolves to the wall time at which the first frame that contains
 * `count` matching elements has been rendered: a message posted from an animation frame callback is
 * handled after that frame's layout and painting.
 */
const PAGE_SCRIPT = `
window.whenPainted = (selector, count) => new Promise((resolve, reject) => {
  const timer = setTimeout(() => reject(new Error('never shown: ' + selector)), ${PAINT_TIMEOUT_MS})
  const observer = new MutationObserver(() => {
    if (document.querySelectorAll(selector).length < count) return
    observer.disconnect()
    clearTimeout(timer)
    const { port1, port2 } = new MessageChannel()
    port1.onmessage = () => resolve(Date.now())
    requestAnimationFrame(() => port2.postMessage(null))
  })
  observer.observe(document, { subtree: true, childList: true, attributes: true })
})
window.firstPicture = whenPainted('[data-task]', ${RUNNING_TASKS})
`

export async function measureLargeSwarm(options: { readonly rounds: number }): Promise<string[][]> {
  await using resources = new AsyncDisposableStack()
  const fixture = resources.adopt(await startFixture(), (started) => started.close())
  const recorded = await RecordedSwarm.fill(fixture.swarm)
  const { link } = resources.use(await DashboardProcess.start({ socket: fixture.socketPath }))
  const { page } = await resources.use(await TestBrowser.launch()).newTab()
  await page.addInitScript(PAGE_SCRIPT)
  const devTools = await page.context().newCDPSession(page)

  const samples = new Map<string, { readonly budgetMs: number; readonly timesMs: number[] }>()
  const add = (label: string, budgetMs: number, timeMs: number): void => {
    samples.set(label, { budgetMs, timesMs: [...(samples.get(label)?.timesMs ?? []), timeMs] })
  }
  add('First picture, very first visit with sign-in', 1_000, await timeLoad(page, link))
  for (let round = 0; round < options.rounds; round += 1) {
    await page.goto('about:blank')
    await devTools.send('Network.clearBrowserCache')
    add('First picture, empty cache', 1_000, await timeLoad(page, new URL('/', link).href))
  }
  const measure = async (label: string, change: Change): Promise<void> =>
    add(label, 100, await timeChange(page, fixture.swarm, change))
  for (let round = 0; round < options.rounds; round += 1) {
    const [replace, run] = recorded.replaceTasks(1)
    await measure('A task is replaced', replace)
    await measure('A task starts running', run)
    await measure('A node goes down', recorded.setNodeState(round, 'down'))
    await measure('A node comes back', recorded.setNodeState(round, 'ready'))
    const [replaceMany, runMany] = recorded.replaceTasks(BATCH_SIZE)
    await measure(`${BATCH_SIZE} tasks are replaced`, replaceMany)
    await measure(`${BATCH_SIZE} tasks start running`, runMany)
  }

  const endedTasks = RUNNING_TASKS * HISTORY.length
  const title = `${RUNNING_TASKS} running and ${endedTasks} ended tasks on ${NODES} nodes`
  const rows = [...samples].map(([label, { budgetMs, timesMs }]) => {
    const { runs, median, max } = summarise(timesMs)
    return [label, ...[runs, median, max, budgetMs].map((value) => value.toFixed(0))]
  })
  return [[title, 'Runs', 'Median (ms)', 'Worst (ms)', 'Budget (ms)'], ...rows]
}

/** Returns the time from the start of the navigation until all tasks are painted. */
async function timeLoad(page: Page, url: string): Promise<number> {
  await sleep(PAUSE_MS)
  await page.goto(url, { waitUntil: 'commit' })
  return await page.evaluate<number>('firstPicture.then((atMs) => atMs - performance.timeOrigin)')
}

/** Returns the time from just before the commit until it is painted. */
async function timeChange(page: Page, swarm: LocalSwarm, change: Change): Promise<number> {
  await page.evaluate(`void (window.painted = whenPainted(${JSON.stringify(change.selector)}, 1))`)
  await sleep(PAUSE_MS)
  const startMs = Date.now()
  await swarm.proposer.propose(change.actions)
  return (await page.evaluate<number>('painted')) - startMs
}
