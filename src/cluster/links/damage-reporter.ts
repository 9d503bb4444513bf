/**
 * Keeps telling a manager that this machine exists, after its Raft log has proved unusable. Of two
 * machines that run from a cloned disk, one soon ends up in that state. It has no links from then
 * on, but its containers still run, so the swarm must not conclude that the clone is gone.
 *
 * Each report is an inquiry from a temporary mesh, which neither listens nor opens links, and so
 * cannot displace the other machine.
 */
import { isSwarmError, SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { RetryLoop } from '../../base/retry-loop.ts'
import type { Member } from '../../mesh/interfaces.ts'
import { DUPLICATE_REPORT_MS } from '../../mesh/links/duplicate-identity.ts'
import { isOperatingError } from '../../store/loops/loop-failures.ts'
import type { StartContext } from '../join/start.ts'
import { readMembership } from '../membership-file.ts'

/** A problem outlasts one lost report. */
const BACKOFF = { backoffMinMs: 1_000, backoffMaxMs: DUPLICATE_REPORT_MS / 3 }

export class DamageReporter {
  #running: { readonly loop: RetryLoop; readonly stop: AbortController } | undefined
  /** The manager that accepted the last report. Other members refuse it. */
  #contactId: string | undefined

  /** Starts reporting if `cause` is a corruption. `offline` resolves once the links are closed. */
  onFailure(cause: unknown, start: StartContext, offline?: Promise<void>): void {
    if (!isSwarmError(cause, 'STORAGE_CORRUPT') || this.#running !== undefined) return
    const stop = new AbortController()
    const loop = new RetryLoop(start.components, BACKOFF, {
      isNeeded: () => true,
      attempt: async () => {
        await offline
        await this.#report(start, stop.signal).catch((err: unknown) => {
          if (!isOperatingError(err)) throw err
          start.components.log.debug({ err }, 'cannot report the damage')
        })
      },
    })
    this.#running = { loop, stop }
    loop.failed()
  }

  async stop(): Promise<void> {
    const { loop, stop } = this.#running ?? {}
    this.#running = undefined
    stop?.abort(new SwarmError('SHUTTING_DOWN', 'this node is stopping'))
    loop?.stop()
    await loop?.settled()
  }

  async #report({ components, key, directory }: StartContext, signal: AbortSignal): Promise<void> {
    const { members = [] } = (await readMembership(directory)) ?? {}
    const rank = ({ nodeId }: Member): number => (nodeId === this.#contactId ? 0 : 1)
    const contacts = members.filter(({ nodeId }) => nodeId !== key.nodeId)
    const { createMesh } = await import('../../mesh/mesh.ts')
    await using mesh = await createMesh(
      { ...components, log: silentLogger },
      { privateKeySeed: key.seed, listenAddresses: [] },
    )
    for (const contact of contacts.toSorted((a, b) => rank(a) - rank(b))) {
      const inquiry = mesh.inquire(contact, { body: { isDamaged: true }, signal })
      const [{ status }] = await Promise.allSettled([inquiry])
      if (status === 'fulfilled') this.#contactId = contact.nodeId
      if (status === 'fulfilled' || signal.aborted) return
    }
  }
}
