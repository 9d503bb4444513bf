/** Checks a channel once: reads its index, decides what to fetch, and starts the update. */
import { at } from '../../../base/assert.ts'
import { backoffMs } from '../../../base/backoff.ts'
import { errorText } from '../../../base/errors.ts'
import { entriesOf, type Edition } from './channel-index.ts'
import { Fetch } from './fetch.ts'
import { openSource } from './open-source.ts'
import { withOutstanding } from './outstanding.ts'
import type { Session } from './session.ts'
import { Setback, isOperational } from './setback.ts'
import { settingsOf } from './settings.ts'
import { abandonUpdate, finishUpdate, rollOutRelease, startUpdate } from './update.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'

/**
 * The delays before an edition is tried again, if that costs a download or a rollback. A refusal is
 * never final, because whoever has tampered with a file could otherwise block its version.
 */
const RETRY_BACKOFF = { minMs: 10 * 60_000, maxMs: 24 * 3_600_000 }

export interface CheckOptions {
  /** Ends the download, but not the update. */
  readonly signal: AbortSignal
  readonly isRequested: boolean
  /** Whether the maintenance window is open. */
  readonly mayApply: () => boolean
}

export class Checker {
  readonly #session: Session
  #retry = { key: '', count: 0, dueMs: 0, message: '' }

  constructor(session: Session) {
    this.#session = session
  }

  async run(options: CheckOptions): Promise<void> {
    const session = this.#session
    const { channel } = session
    session.progress = { status: 'Reading the index' }
    const source = openSource(session.components, channel.spec.Source, settingsOf(channel))
    try {
      const { name, editions } = await source.index(options.signal)
      if (name !== session.name) throw new Setback('unreachable', `it delivers the stack ${name}`)
      const edition = at(editions, 0)
      await this.#consider(new Fetch(session, { ...options, channel, source, edition }), options)
      await session.setStatus(() => ({ unreachable: undefined }))
    } catch (error) {
      if (!(error instanceof Setback)) throw error
      const reason = session.publicText(error.message)
      const sinceMs = Math.floor(session.context.now())
      // A clock that has been set back must not put off the problem.
      await session.setStatus(({ status: { unreachable: known } }) =>
        known !== undefined && known.sinceMs <= sinceMs ? {} : { unreachable: { sinceMs, reason } },
      )
      session.conclude(`the channel cannot be read: ${reason}`, { isOk: false })
    }
    await abandonUpdate(session, 'its deployment was interrupted, and could not be continued')
  }

  async #consider(fetch: Fetch, options: CheckOptions): Promise<void> {
    const session = this.#session
    const { clock, directory } = session.components
    const { edition, channel } = fetch
    if (channel.status.update === undefined && (await this.#isSettled(edition))) {
      return await removeTree(directory)
    }
    const key = JSON.stringify([edition, channel.revision])
    const { count, dueMs, message } = this.#retry
    const isKnown = key === this.#retry.key
    if (isKnown && !options.isRequested && clock.monotonicMs() < dueMs)
      return session.conclude(message, { isOk: false })
    session.warnings.clear()
    if (await this.#attempt(fetch, options)) return
    const failures = isKnown ? count + 1 : 0
    const nextMs = clock.monotonicMs() + backoffMs(failures, RETRY_BACKOFF)
    this.#retry = { key, count: failures, dueMs: nextMs, message: session.check?.message ?? '' }
  }

  /** Whether the edition has been applied or has failed, so that there is nothing to do. */
  async #isSettled(edition: Edition): Promise<boolean> {
    const session = this.#session
    const { status } = session.channel
    const failed = entriesOf(edition).find(({ digest }) => status.failed.includes(digest))
    const isApplied = this.#isApplied(edition)
    if (failed !== undefined && !(isApplied && status.stuckAt !== session.applied?.digest)) {
      const message = `version ${failed.version} has failed here, and is not tried again`
      session.conclude(message, { isOk: false })
      return true
    }
    if (!isApplied || status.pendingRelease === session.applied?.digest) return false
    await session.setStatus(() => ({ stuckAt: undefined }))
    const message = withOutstanding(session, `version ${session.applied?.version} is up to date`)
    session.conclude(message, { isOk: true })
    return true
  }

  #isApplied(edition: Edition): boolean {
    const { applied, channel } = this.#session
    const { status, revision } = channel
    if (status.update !== undefined || status.revision !== revision) return false
    // `bundle apply` has recorded the bundle, but has not finished deploying it.
    if (applied?.isIncomplete === true) return false
    return entriesOf(edition).some(({ digest }) => digest === applied?.digest)
  }

  /** Resolves to false if another attempt must wait. @throws Setback if a file is unreachable */
  async #attempt(fetch: Fetch, options: CheckOptions): Promise<boolean> {
    const session = this.#session
    try {
      return await this.#apply(fetch, options)
    } catch (error) {
      options.signal.throwIfAborted()
      const kind = error instanceof Setback ? error.kind : 'postponed'
      if (kind === 'unreachable' || kind === 'missing' || !isOperational(error)) throw error
      const { update } = session.channel.status
      if (update !== undefined && update.phase !== 'deploying') throw error
      const { version, digest } = fetch.edition.full
      const message = `version ${version} was ${kind}: ${session.publicText(errorText(error))}`
      const { revision } = fetch.channel
      if (update !== undefined) await abandonUpdate(session, errorText(error))
      else await session.report({ outcome: kind, version, digest, revision, message })
      return kind !== 'refused' || !fetch.hasDownloaded
    }
  }

  async #apply(fetch: Fetch, { mayApply }: CheckOptions): Promise<boolean> {
    const session = this.#session
    const isApplied = this.#isApplied(fetch.edition)
    const plan = await fetch.plan()
    if (!mayApply() && session.channel.status.update === undefined) {
      const message = `version ${plan.bundle.manifest.version} is ready for the next scheduled time`
      session.conclude(message, { isOk: true })
      return true
    }
    for (let isDone = isApplied; !isDone; isDone = session.channel.status.update === undefined) {
      await startUpdate(session, plan, fetch.channel.revision)
      await finishUpdate(session)
    }
    const { result, pendingRelease } = session.channel.status
    if (pendingRelease === plan.bundle.digest) await rollOutRelease(session, plan)
    else if (result?.outcome === 'postponed') return false
    await removeTree(session.components.directory)
    return true
  }
}
