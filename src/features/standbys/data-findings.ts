/** The problems that tell users about writes which a takeover has left behind, or is about to. */
import { shellWord } from '../../base/wording.ts'
import { STANDBY_DATA_REMOVED } from '../../api/problems/problem.ts'
import type { StandbyJson } from '../../api/standbys/standby-json.ts'
import { reportOf } from '../../control/volumes/claims.ts'
import {
  KEPT_SHOWN_MAX,
  olderKeptText,
  ageText,
  hostnameOf,
  timeText,
} from '../../control/volumes/move-text.ts'
import { formatVolumes } from '../../control/model/task-volumes.ts'
import { REMOVE_KEPT_LABEL } from '../../store/specs/standby.ts'
import { slotVolumesId } from '../../store/tables/slot-volumes.ts'
import { OLD_COPY_WAIT_MS, STANDBY_BOOT_WAIT_MS } from '../../store/takeover-rule.ts'
import { bestSide, isPrimaryConfirmed, type LivePair } from './live-pair.ts'
import type { Side } from './methods.ts'
import type { Finding, SlotContext } from './finding.ts'

type Rollback = NonNullable<Side['rollback']>

export function dataFindings(context: SlotContext, json: StandbyJson, live: LivePair): Finding[] {
  const { side } = live.primary
  const rollback = side?.turn === live.turn ? side.rollback : undefined
  return [
    ...(rollback === undefined ? [] : rollbackFindings(context, json, live, rollback)),
    ...oldCopyFindings(json, live, rollback),
    ...bootFindings(json, live),
    ...keptFindings(context, json, live),
    ...removalFindings(context, live),
  ]
}

function rollbackFindings(
  context: SlotContext,
  json: StandbyJson,
  live: LivePair,
  rollback: Rollback,
): Finding[] {
  const { Name, Node, NodeID } = json
  const { fromMs, untilMs, keptAs } = rollback
  const from = fromMs === undefined ? 'the time when their data parted' : timeText(fromMs)
  // Times are shown in whole seconds, so round up.
  const until = timeText(untilMs + 999)
  const lacks = `${Name} on ${json.Primary} lacks`
  if (keptAs === undefined) {
    const { side } = live.standby
    const isBack = side?.isCurrent === true && side.turn === live.turn
    return [
      {
        Kind: 'standby-rollback',
        Reason:
          `${lacks} any writes that ${Node} has accepted since ${from}; it took over by ${until}, ` +
          `and those writes are only on ${Node}`,
        Advice: isBack
          ? `${Node} sets them aside with its next copy; if that copy fails, fix the cause`
          : `bring ${Node} back with its disk; the data that clients have used more then ` +
            'continues, and the other is kept',
      },
    ]
  }
  // The primary learns that a volume was removed only with its next copy.
  const existing = bestSide(live)?.keptAs ?? keptAs
  const kept = keptAs.filter(
    (name) => existing.includes(name) && !isAccepted(context, NodeID, name),
  )
  if (kept[0] === undefined) return []
  const remark =
    rollback.isUnused === true
      ? '; no client is known to have used that data, but a power cut can hide the last requests'
      : ''
  return [
    {
      Kind: 'standby-rollback',
      Reason:
        `${lacks} the writes that ${Node} accepted from ${from} onwards; ` +
        `they are on ${Node} in ${formatVolumes(kept)}${remark}`,
      Advice:
        `to switch to that data, take over on ${Node} with --from ${shellWord(kept[0])}; ` +
        `otherwise, recover what you need, then run there: ${removal(kept)}`,
    },
  ]
}

function oldCopyFindings(json: StandbyJson, live: LivePair, rollback?: Rollback): Finding[] {
  const { Name, Node, Primary, DataAgeSeconds: seconds } = json
  const Kind = 'standby-copy-old'
  if (rollback?.isCopyOld === true && rollback.keptAs === undefined) {
    const from = rollback.fromMs === undefined ? '' : ` from ${timeText(rollback.fromMs)}`
    const Reason =
      `${Name} is running on ${Primary} on an old copy${from}, ` +
      `and ${Node} may have much newer data`
    return [{ Kind, Reason, Advice: `bring ${Node} back with its disk as soon as you can` }]
  }
  const { side } = live.standby
  if (!isPrimaryLost(json, live) || side?.isCopyOld !== true || json.State === 'not ready')
    return []
  const age = seconds === undefined ? 'of unknown age' : `${ageText(seconds * 1000)} old`
  return [
    {
      Kind,
      Reason:
        `${Name} may not be running, and the copy on ${Node} is ${age}, ` +
        `so it waits ${ageText(OLD_COPY_WAIT_MS)} longer for ${Primary} before it starts`,
      Advice: waitAdvice(json),
    },
  ]
}

function bootFindings(json: StandbyJson, live: LivePair): Finding[] {
  const { side } = live.standby
  const isWaiting = side?.isBooting === true && side.isCopyOld !== true && json.State === 'ready'
  if (!isWaiting || !isPrimaryLost(json, live)) return []
  const Reason =
    `${json.Name} may not be running, and the daemon on ${json.Node} has not heard from ` +
    `${json.Primary} since it started, so it waits ${ageText(STANDBY_BOOT_WAIT_MS)} from then ` +
    'before it takes over'
  return [{ Kind: 'standby-unready', Reason, Advice: waitAdvice(json) }]
}

function isPrimaryLost({ PrimaryState }: StandbyJson, live: LivePair): boolean {
  return live.primary.isSilent ? !isPrimaryConfirmed(live) : PrimaryState === 'stopped'
}

function waitAdvice({ Name, Node, Primary }: StandbyJson): string {
  return (
    `bring ${Primary} back, or hold the task to keep it waiting; ` +
    `to start it now, run on ${Node}: skein task take-over ${shellWord(Name)}`
  )
}

/** Once the leader has recorded a kept volume, managers report it as `volume-moved` instead. */
function keptFindings(context: SlotContext, json: StandbyJson, live: LivePair): Finding[] {
  // Both nodes list the volumes on the standby's node.
  const kept = (bestSide(live)?.keptAs ?? []).filter((name) => {
    return isRecorded(context, name) ? !context.isManager : !isAccepted(context, json.NodeID, name)
  })
  if (kept.length === 0) return []
  const shown = kept.slice(-KEPT_SHOWN_MAX)
  const where = formatVolumes(shown) + olderKeptText(kept)
  return [
    {
      Kind: 'standby-data-kept',
      Reason: `${json.Node} has kept writes that the running task lacks in ${where}`,
      Advice: `recover what you need, then run on ${json.Node}: ${removal(shown)}`,
    },
  ]
}

function removalFindings({ store }: SlotContext, { primary, standby }: LivePair): Finding[] {
  const Reason = [standby, primary]
    .filter(({ side }) => side?.removal !== undefined)
    .map(({ nodeId, side }) => `${hostnameOf(store, nodeId)} has removed ${side?.removal}`)
    .join('; ')
  const Advice =
    `to keep all such volumes, use larger disks and set the label ${REMOVE_KEPT_LABEL}=off; ` +
    'to find saved data: skein volume snapshots'
  return Reason === '' ? [] : [{ Kind: STANDBY_DATA_REMOVED, Reason, Advice }]
}

function isRecorded({ store, service, slot }: SlotContext, name: string): boolean {
  const { renamed = [] } = store.get('slotVolumes', slotVolumesId(service.spec.Name, slot)) ?? {}
  return renamed.some(({ volumes }) => volumes.includes(name))
}

/** Whether the user has dismissed the notice about a kept volume. */
function isAccepted(context: SlotContext, nodeId: string, name: string): boolean {
  const { store, service, slot } = context
  const record = store.get('slotVolumes', slotVolumesId(service.spec.Name, slot))
  const branch = reportOf(store, nodeId, name)?.version.branch ?? ''
  return !isRecorded(context, name) && record?.dismissedBranches?.includes(branch) === true
}

function removal(names: readonly string[]): string {
  return `skein volume rm ${names.map((name) => shellWord(name)).join(' ')}`
}
