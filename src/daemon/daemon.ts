/**
 * The daemon's composition root. `startNode` lists the start-up steps, of which the first few run
 * concurrently, and `wiring/` has one file for each.
 *
 * SIGTERM or SIGINT stops the components in reverse order, and a second signal exits immediately.
 * Containers keep running in either case. Components receive the system clock and random number
 * generator from here and never import them.
 */
import { allFinished } from '../base/all-finished.ts'
import { systemClock } from '../base/clock.ts'
import type { Logger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { EventLog } from '../base/event-log.ts'
import { keepReleasingMemory } from '../host/release-memory.ts'
import { TimeFloor, kernelSynchronisedMs } from '../host/time-floor.ts'
import { tuneV8 } from '../host/v8-flags.ts'
import { readCgroupInfo } from '../runtime/oci/cgroup-info.ts'
import type { AnyFeature, OpenFeature } from './feature.ts'
import { hasMembership, preloadMemberCode } from './member-code.ts'
import type { DaemonOptions } from '../setup/daemon-options.ts'
import { surviveDiskErrors } from '../setup/system/disk-errors.ts'
import { NodeLimitations } from '../setup/system/limitations.ts'
import { openLog } from '../setup/system/open-log.ts'
import { reportReady } from '../setup/system/notify-systemd.ts'
import { LatestMembership } from '../node/latest-membership.ts'
import { claimDataDirectory } from './wiring/data-directory.ts'
import { ForwardRefs } from './wiring/forward-refs.ts'
import { openHost, probeKernel } from './wiring/host.ts'
import { providePrograms } from './wiring/programs.ts'
import { probeRuntimes } from './wiring/runtimes.ts'
import { CleanUps } from '../host/clean-ups.ts'
import { failureOf } from '../store/tables/node-limitations.ts'

type OpenFeatures = (AnyFeature & Partial<OpenFeature>)[]

/** How long a leaked handle or timer may keep the process alive after shutdown. */
const EXIT_TIMEOUT_MS = 2_000
/** The exit timeout after a failed start, whose error must first be recorded and printed. */
const FAILURE_EXIT_TIMEOUT_MS = 10_000
const CLEAN_UP_FAILURE = {
  effect: 'a clean-up keeps failing',
  advice:
    'look for a mount, an immutable file (lsattr) or disk errors there; the node keeps retrying',
}

/** Runs the daemon until it receives a signal. @throws the error that prevented it from starting */
export async function runDaemon(options: DaemonOptions): Promise<void> {
  const log = openLog(options)
  surviveDiskErrors(log)
  for (const reason of options.warnings ?? []) log.warn({ reason }, 'a setting has no effect')
  const stopSignal = Promise.withResolvers<NodeJS.Signals>()
  process.on('SIGTERM', stopSignal.resolve)
  process.on('SIGINT', stopSignal.resolve)

  const features: OpenFeatures = []
  await using running = await startNode(options, log, features).catch((error: unknown) => {
    // The signal handlers are in place, so a process that lingered could not even be stopped.
    forceExitLater(log, FAILURE_EXIT_TIMEOUT_MS, 1)
    throw error
  })
  log.info({ dataDirectory: options.dataDirectory }, 'ready')
  await reportReady(log, options.dataDirectory)
  // A new node is about to create or join a swarm. V8 rejects code caches once it is tuned.
  await preloadMemberCode()
  tuneV8()

  const signal = await stopSignal.promise
  log.info({ signal }, 'stopping')
  process.on('SIGTERM', () => process.exit(1))
  process.on('SIGINT', () => process.exit(1))
  await announceStop(features, log)
  await running.disposeAsync()
  log.info({}, 'stopped')
  forceExitLater(log, EXIT_TIMEOUT_MS, 0)
}

async function announceStop(features: OpenFeatures, log: Logger): Promise<void> {
  for (const { onStopRequested } of features) {
    try {
      await onStopRequested?.()
    } catch (error) {
      log.warn({ err: error }, 'a feature could not prepare for the stop')
    }
  }
}

function forceExitLater(log: Logger, timeoutMs: number, exitCode: number): void {
  const forceExit = (): void => {
    log.warn(
      { left: process.getActiveResourcesInfo() },
      'handles still open after shutdown; forcing exit',
    )
    process.exit(exitCode)
  }
  setTimeout(forceExit, timeoutMs).unref()
}

/**
 * Starts all components, and adds the optional ones to `features`. If a step fails, everything that
 * has started so far is stopped in reverse order.
 */
async function startNode(
  options: DaemonOptions,
  log: Logger,
  features: OpenFeatures,
): Promise<AsyncDisposableStack> {
  await using started = new AsyncDisposableStack()
  const events = new EventLog(systemClock)
  const limitations = new NodeLimitations(readCgroupInfo())
  const floor = new TimeFloor({ clock: systemClock, log, synchronisedMs: kernelSynchronisedMs })
  const clock = { ...systemClock, floorMs: () => floor.floorMs() }
  const common = { clock, random: systemRandom, log, events, limitations }
  const report = (causes: readonly string[]): void =>
    limitations.set('clean-ups', failureOf(causes, CLEAN_UP_FAILURE))
  const base = { ...common, cleanUps: new CleanUps({ ...common, report }, options.dataDirectory) }
  const startup = { options, base, started, refs: new ForwardRefs() }

  const link = await claimDataDirectory(startup)
  started.use(await floor.start(options.dataDirectory))
  await providePrograms(startup)
  // The probes mostly wait for the kernel, so they run together, while the remaining code loads.
  const membership = new LatestMembership()
  const kernel = probeKernel(startup, membership)
  const opening = {
    runtimes: probeRuntimes(startup, membership, kernel),
    host: openHost(startup, { membership, kernel, link }),
  }
  const isMember = hasMembership(options.dataDirectory)
  const engineCode = import('./wiring/engine.ts')
  const [host, , engine, steps] = await allFinished([
    opening.host,
    opening.runtimes,
    // Volumes, images, node-local networks and standalone containers.
    engineCode.then(({ openEngine }) => openEngine(startup, opening)),
    engineCode.then(() => import('./wiring/later-steps.ts')),
    isMember && engineCode.then(preloadMemberCode),
  ])
  // Limit the heap's growth before the store is read.
  if (isMember) tuneV8()
  const node = await steps.openSwarm(startup, host, engine, features)
  const api = steps.buildApiComponents(startup, node, features)
  // The optional features, which register their mesh methods and loops.
  const { whileMember, addTaskHook } = node.hooks
  const core = { ...startup, ...node, api, whileMember, addTaskHook }
  for (const feature of steps.FEATURES) {
    features.push({ ...feature, ...(await feature.open?.(core)) })
  }
  // The mesh, Raft and the store, then the agent, overlay networks and service logs.
  await steps.resumeSwarm(startup, node)
  // The registry endpoint and the Docker-compatible API.
  await steps.openApi(startup, node, api, features)
  started.use(steps.watchResolverFile(base, options.dataDirectory))
  started.defer(() => steps.yieldAtShutdown(node.swarm.attachment?.agent))

  if (host.native.type === 'loaded')
    started.use(keepReleasingMemory(host.native.native, systemClock))
  return started.move()
}
