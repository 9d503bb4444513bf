/** Describes a channel for the API, without any of its sealed values. */
import { wallTimeText } from '../../../base/clock.ts'
import { NS_PER_MS } from '../../../base/numbers.ts'
import { parseCron } from '../../../formats/cron.ts'
import { bundleId } from '../../../store/tables/bundles.ts'
import type { Channel } from '../../../store/tables/channels.ts'
import type { StoreView } from '../../../store/view.ts'
import type { ChannelJson } from '../api-types.ts'
import type { Activity } from '../methods.ts'
import { setbackOf } from './problems.ts'
import { settingsOf } from './settings.ts'

export function channelJson(
  store: StoreView,
  channel: Channel,
  { activity, nowMs }: { readonly activity: Activity | undefined; readonly nowMs: number },
): ChannelJson {
  const { spec, status } = channel
  const { MaxSizeBytes, AlertAfterMs, TimeoutMs, ...plain } = spec
  const { site, authorization } = settingsOf(channel)
  const { result, unreachable } = status
  const next = parseCron({ expression: spec.Schedule, timezone: spec.Timezone })
  const nextMs = typeof next === 'string' || spec.Paused ? Infinity : next(nowMs)
  return {
    ...plain,
    MaxSize: MaxSizeBytes,
    AlertAfter: AlertAfterMs * NS_PER_MS,
    Timeout: TimeoutMs * NS_PER_MS,
    VariableNames: Object.keys(site.variables).toSorted(),
    SecretNames: Object.keys(site.secrets).toSorted(),
    HasCredentials: authorization !== undefined,
    State: stateOf(store, channel),
    Version: store.get('bundles', bundleId(spec.Name))?.version ?? null,
    Answered: status.answered,
    NextCheck: nextMs === Infinity ? null : wallTimeText(nextMs),
    UnreachableSince: unreachable ? wallTimeText(unreachable.sinceMs) : null,
    LastResult: result
      ? {
          At: wallTimeText(result.atMs),
          Outcome: result.outcome,
          Version: result.version,
          Message: result.message,
        }
      : null,
    ...activityJson(activity ?? { warnings: [] }),
  }
}

function stateOf(store: StoreView, channel: Channel): ChannelJson['State'] {
  const { spec, status } = channel
  if (status.update !== undefined)
    return status.update.phase === 'reverting' ? 'rolling back' : 'updating'
  if (spec.Paused) return 'paused'
  if (status.unreachable !== undefined) return 'unreachable'
  const outcome = setbackOf(store, channel)?.outcome
  return outcome === undefined || outcome === 'applied' ? 'following' : outcome
}

function activityJson({
  check,
  progress,
  warnings,
}: Activity): Pick<ChannelJson, 'LastCheck' | 'Progress' | 'Warnings'> {
  return {
    LastCheck: check
      ? { At: wallTimeText(check.atMs), OK: check.isOk, Message: check.message }
      : null,
    Progress: progress
      ? {
          Status: progress.status,
          Done: progress.doneBytes ?? 0,
          Total: progress.totalBytes ?? 0,
          AwaitsPromotion: progress.awaitsPromotion === true,
        }
      : null,
    Warnings: warnings,
  }
}
