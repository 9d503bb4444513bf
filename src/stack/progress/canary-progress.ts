/** What a client makes of an update that is in its canary phase. */
import type { ServiceJson } from '../../api/services/service-json.ts'

/** The exit code of a command whose update is neither finished nor failed, but needs a user. */
export const EXIT_AWAITING_PROMOTION = 11

/** Whether the canaries are running, and nothing more happens until a user promotes the update. */
export function needsPromotion({ SkeinCanary: canary }: ServiceJson): boolean {
  return canary?.State === 'waiting' && canary.Wait === undefined
}

/** Whether the canaries are running, and the update continues by itself after a while. */
export function isInTimedWait({ SkeinCanary: canary }: ServiceJson): boolean {
  return canary?.State === 'waiting' && canary.Wait !== undefined
}

/** Returns undefined outside a canary phase. */
export function canaryText({ SkeinCanary, UpdateStatus }: ServiceJson): string | undefined {
  return SkeinCanary && (UpdateStatus?.Message ?? 'updating the canaries')
}

export function promotionLines({ Spec: { Name: name } }: ServiceJson): string[] {
  return [
    `The update of ${name} has not finished: only its canaries run the new version.`,
    `Continue with \`skein service promote ${name}\`, or undo it with \`skein service rollback ${name}\`.`,
  ]
}
