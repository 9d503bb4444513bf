/** Collects this node's limitations for its description, from which the swarm learns of them. */
import { isDeepStrictEqual } from 'node:util'
import { Listeners } from '../../base/listeners.ts'
import { truncate } from '../../base/wording.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import type { CgroupInfo } from '../../runtime/oci/cgroup-info.ts'
import { unenforcedLimits } from '../../runtime/oci/unenforced-limits.ts'
import { JournalCheck } from '../../runtime/output/journal.ts'
import type { Limitation, LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { NodeDescription } from '../../store/tables/nodes.ts'

/** A message may quote a host program, and the whole description has a size limit. */
const TEXT_LENGTH_MAX = 600

export class NodeLimitations implements LimitationReporter {
  readonly #byTopic = new Map<string, Limitation>()
  readonly #polled: (() => Limitation | undefined)[] = []
  readonly #listeners = new Listeners()
  readonly onChange = this.#listeners.subscribe
  readonly #journal = new JournalCheck()
  readonly #cgroups: CgroupInfo

  constructor(cgroups: CgroupInfo) {
    this.#cgroups = cgroups
  }

  set(topic: string, limitation: Limitation | undefined): void {
    if (isDeepStrictEqual(this.#byTopic.get(topic), limitation)) return
    if (limitation === undefined) this.#byTopic.delete(topic)
    else this.#byTopic.set(topic, limitation)
    this.#listeners.notify()
  }

  /** Adds a source that announces no changes. It is read whenever the node describes itself. */
  poll(read: () => Limitation | undefined): void {
    this.#polled.push(read)
  }

  /** Lists the reported limitations, followed by those of the runtimes. */
  describe(
    runtimes: Pick<Runtimes, 'builtin' | 'defaultName'>,
  ): Pick<NodeDescription, 'limitations'> {
    const limitations = [
      ...[...this.#byTopic.keys()].toSorted().flatMap((topic) => this.#byTopic.get(topic) ?? []),
      ...this.#polled.flatMap((read) => read() ?? []),
      ...(runtimes.builtin.limitations ?? []),
      ...unenforcedLimits(runtimes, this.#cgroups),
      ...this.#journal.limitations(runtimes.builtin),
    ].map((limitation) => ({
      ...limitation,
      message: truncate(limitation.message, TEXT_LENGTH_MAX),
      advice: truncate(limitation.advice, TEXT_LENGTH_MAX),
    }))
    return limitations.length === 0 ? {} : { limitations }
  }
}
