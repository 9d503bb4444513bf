/** The labels of the volumes in which a standby has kept diverged data. */
import { byKeptTime, type Volume } from '../../../store/specs/local-volume.ts'

/** Marks a volume in which a standby has kept diverged data. The value is the original name. */
export const KEPT_LABEL = 'skein.standby.kept-from'
/** The time of the last copy that such a volume shares with the other branch (RFC 3339). */
export const COMMON_COPY_LABEL = 'skein.standby.common-copy'
/** Orders the volumes that takeovers have left on a node, without a clock. */
export const TAKEOVER_LABEL = 'skein.standby.takeover'

/** Returns 0 for a volume that no takeover has left, or that release 0.4.0 has kept. */
export function takeoverOf({ labels }: Volume): number {
  return Number(labels?.[TAKEOVER_LABEL]) || 0
}

/** The time in the names orders only the volumes that have no number. */
export function oldestFirst(a: Volume, b: Volume): number {
  return takeoverOf(a) - takeoverOf(b) || byKeptTime(a.name, b.name)
}
