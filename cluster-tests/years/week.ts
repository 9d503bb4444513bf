/** One round: a week passes, an update arrives, the power fails, and the site must recover. */
import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../../scripts/daemon-process.ts'
import { errorText } from '../../src/base/errors.ts'
import { backupOf } from '../harness/backups.ts'
import { standbyOf } from '../harness/pairs.ts'
import { readText } from '../harness/processes.ts'
import type { Box } from './box.ts'
import { DAY_MS, HOUR_MS, WEEK_MS } from './clock.ts'
import type { BootClock, WeekPlan } from './plan.ts'
import { DATABASE, type Site } from './site.ts'

/** How long the site gets to make progress before more of the week is skipped. */
const IDLE_MS_MAX = 20_000
/** The site may use these waits for its retries, and for the next night. */
const WAITS_MS = [HOUR_MS / 3, HOUR_MS, 6 * HOUR_MS, DAY_MS]
/** Work that lasts longer than this has hung. */
const BUSY_MS_MAX = 300_000
const POLL_MS = 400
const FUTURE_MS = 180 * DAY_MS

export interface History {
  /** The date from which a machine without a clock battery starts. */
  readonly installedMs: number
  /** The last week whose row has reached the standby, so that no power cut may lose it. */
  copiedWeek: number
}

export class Week {
  /** The simulated time that the site needed for its retries. */
  waitedMs = 0
  readonly #site: Site
  readonly #history: History
  readonly #number: number
  #oldSnapshots: readonly string[] = []
  #hasReported = false
  #waits = 0

  constructor(site: Site, history: History, number: number) {
    this.#site = site
    this.#history = history
    this.#number = number
  }

  async run(plan: WeekPlan): Promise<void> {
    const site = this.#site
    const pair = await this.#eventually(() => this.#checkIdle().then(() => site.readyPair()))
    await this.#eventually(() => this.#writeRows())
    this.#oldSnapshots = site.snapshots()
    await site.office.publish(this.#number)
    await site.advance(WEEK_MS)
    const nextBundle = site.office.createBundle(this.#number + 1)
    await Promise.all([nextBundle, this.#sufferCut(plan, pair)])
    await this.#eventually(() => this.#checkSite())
  }

  /** Boots both machines, as at the start of a run. */
  async boot(clocks: readonly BootClock[], boxes: readonly Box[]): Promise<void> {
    const { nowMs } = this.#site
    const times = {
      right: nowMs,
      old: this.#history.installedMs,
      1970: 0,
      ahead: nowMs + FUTURE_MS,
    }
    await Promise.all(
      boxes.map((box) => {
        const clock = clocks[box.index] ?? 'right'
        return box.boot(times[clock], { isSynchronised: clock === 'right' })
      }),
    )
  }

  async #sufferCut(plan: WeekPlan, earlier: { primary: Box; standby: Box }): Promise<void> {
    let pair = earlier
    if (plan.earlyCutMs === undefined) {
      pair = await this.#eventually(() => this.#checkCopied())
      // This write is lost in a takeover, so the old primary keeps its volume.
      await this.#site.sql(`update weeks set n = n where n = ${this.#number}; checkpoint`)
    } else {
      await sleep(plan.earlyCutMs)
    }
    const victims = plan.cut === 'site' ? this.#site.boxes : [pair[plan.cut]]
    await Promise.all(victims.map((box) => box.cutPower()))
    if (plan.cut === 'primary' && plan.earlyCutMs === undefined)
      await this.#useStandby(pair.standby)
    await this.boot(plan.clocks, victims)
  }

  /** The app must answer while the primary is off. */
  async #useStandby(standby: Box): Promise<void> {
    await until(`${standby.name} to take over`, async () => {
      if ((await standbyOf(standby, DATABASE))?.Primary !== standby.name) return false
      await this.#writeRows()
      return await this.#site.askApp()
    })
  }

  /** Checks the earlier rows. Like a client, it repeats the writes that a takeover has undone. */
  async #writeRows(): Promise<void> {
    const { copiedWeek } = this.#history
    const count = await this.#site.sql(`select count(*) from weeks where n <= ${copiedWeek}`)
    if (Number(count) !== copiedWeek) throw new DataLoss(`${count} of ${copiedWeek} rows are left`)
    const weeks = `select generate_series(${copiedWeek + 1}, ${this.#number})`
    await this.#site.sql(`insert into weeks ${weeks} on conflict do nothing`)
  }

  async #checkSite(): Promise<{ primary: Box; standby: Box }> {
    const site = this.#site
    await this.#writeRows()
    const reports = `select count(*) from reports where n = ${this.#number}`
    this.#hasReported ||= Number(await site.sql(reports)) > 0
    const { version, week } = await site.askApp()
    if (version !== this.#number || week !== this.#number)
      throw new Error(`the app has version ${version} and the data of week ${week}`)
    if (!this.#hasReported) throw new Error('the nightly job has not run')
    const backup = await backupOf(site.boxes[0].daemon, DATABASE)
    const recent = site.snapshots().filter((id) => !this.#oldSnapshots.includes(id))
    if (!recent.some((id) => id.startsWith(backup?.LastSnapshot ?? 'none')))
      throw new Error(`the last backup is not from this week: ${JSON.stringify(backup)}`)
    await this.#checkIdle()
    return await site.readyPair()
  }

  async #checkCopied(): Promise<{ primary: Box; standby: Box }> {
    await this.#checkSite()
    const pair = await this.#site.readyPair()
    const ageMs = (pair.view.DataAgeSeconds ?? Infinity) * 1000
    if (ageMs >= WEEK_MS) throw new Error(`the copy is old: ${JSON.stringify(pair.view)}`)
    this.#history.copiedWeek = this.#number
    return pair
  }

  /** A jump of the clocks would make an update or a backup run into its timeout. */
  async #checkIdle(): Promise<void> {
    const channel = await this.#site.channel()
    if (channel?.Progress || ['updating', 'rolling back'].includes(channel?.State ?? ''))
      throw new Error(`the channel is busy: ${JSON.stringify(channel)}`)
    const pids = this.#site.boxes.flatMap((box) => box.processes())
    if (pids.some((pid) => readText(`/proc/${pid}/comm`) === 'restic\n'))
      throw new Error('restic is running')
  }

  /** Repeats a check until it passes. Whenever the site is idle for long, some time is skipped. */
  async #eventually<T>(check: () => Promise<T>): Promise<T> {
    let [idleSinceMs, sinceMs] = [performance.now(), performance.now()]
    for (;;) {
      try {
        return await check()
      } catch (error) {
        if (error instanceof DataLoss || performance.now() - sinceMs > BUSY_MS_MAX) throw error
        await this.#checkIdle().catch(() => (idleSinceMs = performance.now()))
        if (performance.now() - idleSinceMs > IDLE_MS_MAX) {
          await this.#wait(error)
          idleSinceMs = sinceMs = performance.now()
        }
      }
      await sleep(POLL_MS)
    }
  }

  async #wait(cause: unknown): Promise<void> {
    const waitMs = WAITS_MS[this.#waits++]
    if (waitMs === undefined) throw cause
    process.stdout.write(`  skipping ${waitMs / 60_000} minutes: ${errorText(cause).trim()}\n`)
    this.waitedMs += waitMs
    await this.#site.advance(waitMs)
  }
}

/** Waiting cannot repair this. */
class DataLoss extends Error {}
