/** Connects the journal to its sources, for as long as the daemon runs. */
import { uptime } from 'node:os'
import { join } from 'node:path'
import type { SwarmMember } from '../../cluster/member.ts'
import type { FeatureNode, OpenFeature } from '../../daemon/feature.ts'
import { bootId } from '../../host/process-identity.ts'
import type { TimelineComponents } from './collect.ts'
import { takeHungMarker } from '../../setup/system/notify-systemd.ts'
import { CrashWatch } from './crashes.ts'
import { dataOccurrence } from './data-events.ts'
import { EntryFiles } from './entry-files.ts'
import { Journal } from './journal.ts'
import { Lifecycle } from './lifecycle.ts'
import { memberLoops, sendsRestartAlerts } from './member-loops.ts'
import { READ_METHOD } from './methods.ts'
import { nodeTimeline } from './node-timeline.ts'
import { RunMarker } from './run-marker.ts'
import { nowOn, watchClock } from './times.ts'

export async function openTimeline(node: FeatureNode): Promise<OpenFeature<TimelineComponents>> {
  const { base, api, options, started, hooks, whileMember } = node
  const directory = join(options.dataDirectory, 'timeline')
  const boot = bootId().replaceAll(/\W/g, '').slice(0, 12)
  const files = new EntryFiles(directory)
  const journal = started.use(new Journal({ ...base, files, boot, uptimeMs }))
  const lifecycle = await Lifecycle.open({
    ...base,
    journal,
    boot,
    marker: new RunMarker(directory),
    hasHung: await takeHungMarker(base.log, options.dataDirectory),
  })
  // A swarm that the node joins later has no use for an alert about an earlier restart.
  hooks.onLeave(() => lifecycle.onReported())
  started.use(watchClock(base.clock, uptimeMs, journal))

  const crashes = new CrashWatch({
    recorder: journal,
    isNewBoot: lifecycle.isNewBoot,
    shouldKeepRunning(containerId) {
      const container = api.containers.list().find(({ id }) => id === containerId)
      return (container?.local?.restart.name ?? 'no') !== 'no'
    },
  })
  started.defer(
    base.events.subscribe((event) => {
      crashes.onEvent(event)
      const occurrence = dataOccurrence(event)
      if (occurrence !== undefined) journal.record(occurrence)
    }),
  )

  const readOwnTimeline: TimelineComponents['readOwnTimeline'] = async (query) => {
    const { entries, warnings } = await journal.read()
    const content = { entries, warnings: [...warnings, ...lifecycle.warnings] }
    return nodeTimeline(content, query, nowOn(base.clock, boot, uptimeMs()))
  }
  let current: SwarmMember | undefined
  whileMember((member, running, agent) => {
    current = member
    running.defer(() => void (current = undefined))
    member.mesh.handle(READ_METHOD, readOwnTimeline)
    for (const loop of memberLoops({ api, member, agent: agent(), journal, lifecycle, boot }))
      running.use(member.loops.add(loop))
  })
  return {
    components: { readOwnTimeline, timelineMember: () => current },
    onListening: () => lifecycle.onStarted(),
    onStopRequested: () => lifecycle.onStopping(),
    describeNode() {
      const { unreported } = lifecycle
      const isWanted = unreported !== undefined && current && sendsRestartAlerts(current.store)
      return isWanted ? { uncleanRestart: `${unreported} ${boot}` } : {}
    },
  }
}

/** Unlike the daemon's monotonic clock, it is comparable between the daemons of one boot. */
function uptimeMs(): number {
  return uptime() * 1000
}
