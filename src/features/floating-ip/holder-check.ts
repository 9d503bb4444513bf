/** Reports an address that has several holders or none, which keepalived cannot notice. */
import type { Clock } from '../../base/clock.ts'
import { nameList } from '../../base/wording.ts'
import { SITE_LABEL, isMetered } from '../../store/specs/node-labels.ts'
import type { LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { FloatingIpJson } from './api-types.ts'
import { LastingFailures, reportFailures, type Failure } from './failures.ts'
import { sharingNodes, survey, type SurveySources } from './survey.ts'

const TOPIC = 'floating address holders'

/** An election is over well within this time, so a failure that lasts this long is reported. */
export const CONFIRM_MS = 5_000
const INTERVAL_MS = 60_000
const METERED_INTERVAL_MS = 900_000

interface Components extends SurveySources {
  readonly clock: Clock
  readonly limitations: LimitationReporter
  readonly signal: AbortSignal
}

export class HolderCheck {
  readonly #components: Components
  readonly #failures = new LastingFailures(CONFIRM_MS)

  constructor(components: Components) {
    this.#components = components
  }

  async pass(): Promise<number> {
    const { nodeId, clock, limitations, signal } = this.#components
    const nodes = sharingNodes(this.#components)
    const all = await survey(this.#components, nodes, signal)
    const own = all.filter(({ NodeID }) => NodeID === nodeId)
    const failures = own.flatMap((entry) => findFailure(entry, all) ?? [])
    const confirmed = this.#failures.confirm(failures, clock.monotonicMs())
    reportFailures(limitations, TOPIC, confirmed)
    const isStarting = own.some(({ State }) => State === 'starting')
    if (isStarting || confirmed.length < failures.length) return CONFIRM_MS
    if (nodes.some(isMetered)) return failures.length > 0 ? INTERVAL_MS : METERED_INTERVAL_MS
    return failures.length > 0 ? CONFIRM_MS : INTERVAL_MS
  }

  stop(): void {
    this.#components.limitations.set(TOPIC, undefined)
  }
}

function findFailure(own: FloatingIpJson, all: readonly FloatingIpJson[]): Failure | undefined {
  const group = all.filter(({ Address }) => Address === own.Address)
  const holders = group.filter(({ State }) => State === 'holder').map(({ Hostname }) => Hostname)
  const subject = `floating address ${own.Address}`
  if (own.State === 'holder' && holders.length > 1) {
    const ufw = 'ufw allow to 224.0.0.128/25 && ufw allow to ff12::/96'
    const firewalld = 'firewall-cmd --permanent --add-protocol=vrrp && firewall-cmd --reload'
    const reason = 'VRRP packets do not pass between them'
    const sites = `if they are on different LANs, give them different ${SITE_LABEL} labels`
    return {
      message: `${subject} has several holders (${nameList(holders)}), because ${reason}`,
      advice: `allow VRRP on each node ("${ufw}" or "${firewalld}"); ${sites}`,
    }
  }
  const mayBeHeld = holders.length > 0 || group.some(({ State }) => State === 'unknown')
  if (own.State !== 'backup' || mayBeHeld) return undefined
  return {
    message: `${subject} is not held by any node of this site`,
    advice:
      'check whether another swarm or site on the LAN uses the address, ' +
      "and read keepalived's messages in the system log",
  }
}
