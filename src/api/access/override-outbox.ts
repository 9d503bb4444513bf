/** Keeps the operators' commands on disk until a leader has added them to the audit log. */
import { rm } from 'node:fs/promises'
import type { BaseComponents } from '../../base/components.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { readJsonFile } from '../../base/json-file.ts'
import { OVERRIDE_EVENTS_MAX } from '../../store/audit/audit-event.ts'
import { overrideReport, type OverrideReport } from '../../store/audit/override-report.ts'
import type { LoopContext, Loops } from '../../store/loops/loop.ts'
import { StateWriter } from '../../store/loops/state-writer.ts'
import { fields, identifier, listOf } from '../../store/transactions/shape.ts'
import type { Proposer } from '../../store/transactions/transaction.ts'

interface Components extends BaseComponents, LoopContext {
  readonly nodeId: string
  readonly proposer: Proposer
  readonly loops: Loops
}

interface Entry {
  /** Keeps a repeated proposal from being recorded twice. */
  readonly requestId: string
  readonly report: OverrideReport
}

const savedEntries = listOf(fields({ requestId: identifier, report: overrideReport }))

export class OverrideOutbox {
  readonly #components: Components
  /** It saves in the background, because a full disk must not prevent a takeover. */
  readonly #file: StateWriter<readonly Entry[]>
  #entries: readonly Entry[] = []

  private constructor(components: Components, path: string) {
    this.#components = components
    this.#file = new StateWriter(components.loops, 'saving task commands', async (entries) => {
      if (entries.length === 0) await rm(path, { force: true })
      else await writeFileDurably(path, Buffer.from(JSON.stringify(entries)))
    })
  }

  static async open(components: Components, path: string): Promise<OverrideOutbox> {
    const saved = (await readJsonFile(path)) ?? []
    const outbox = new OverrideOutbox(components, path)
    const problem = savedEntries(saved)
    if (problem === undefined) outbox.#entries = saved as readonly Entry[]
    else components.log.warn({ path, problem }, 'ignoring damaged audit events')
    return outbox
  }

  /** If the outbox is full, it drops the oldest entry, as the audit log would. */
  add(report: OverrideReport): void {
    const { random, log, requestPass } = this.#components
    log.info({ report }, 'an operator has run a command on a task')
    this.#replace(
      [...this.#entries, { requestId: newIdentifier(random), report }].slice(-OVERRIDE_EVENTS_MAX),
    )
    requestPass()
  }

  async pass(): Promise<void> {
    const { proposer, nodeId, signal } = this.#components
    for (const { requestId, report } of this.#entries) {
      await proposer.propose([{ type: 'reportOverride', nodeId, report }], { requestId, signal })
      this.#replace(this.#entries.filter((entry) => entry.requestId !== requestId))
    }
  }

  async stop(): Promise<void> {
    await this.#file.close()
  }

  #replace(entries: readonly Entry[]): void {
    this.#entries = entries
    this.#file.request(entries)
  }
}
