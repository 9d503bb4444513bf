/**
 * Probes the kernel's networking features to find out which balancer the host supports and why a
 * better one is unavailable. Devices and tables are created in a temporary namespace, so the host's
 * own namespace is untouched. The daemon and `doctor` use the results.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { allFinished } from '../../base/all-finished.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { installAdviceFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import { runNft } from '../../host/run-nft.ts'
import { markRules } from '../ipvs/mark-rules.ts'
import { balancerRules } from '../nftables/base-ruleset.ts'
import { missingSchedulers, schedulerFor } from '../ipvs/schedulers.ts'
import { newLink, type LinkKind } from '../netlink/rtnetlink/link.ts'
import { BUILD_ADDON, type Native, type NativeLoad } from '../../host/addon.ts'
import { fromNative } from '../netlink/netlink-error.ts'
import { NetlinkSocket, type Protocol } from '../netlink/socket.ts'
import type { Scheduler } from '../interfaces.ts'
import { findLink } from './devices.ts'
import { kernelNames } from '../../host/kernel-names.ts'
import { formatElement } from '../nft/set-element.ts'
import { DATA_PLANE_SETS } from './plane-elements.ts'
import { buildGuardRuleset } from './firewall/port-guard.ts'
import { buildBaseRuleset } from './base-ruleset.ts'

/** The ID from which the probe derives its kernel object names. */
const PROBE_ID = 'probe000'

const NEEDS_PRIVILEGES = 'give the daemon CAP_SYS_ADMIN and CAP_NET_ADMIN, and a writable /tmp'

/** The result of one probe. */
interface Capability {
  readonly isAvailable: boolean
  /** A human-readable description of the feature, or the reason why it is unavailable. */
  readonly text: string
  /** How to make the feature available, if that depends on the cause. */
  readonly advice?: string
}

interface NetworkCapabilities {
  readonly root: Capability
  readonly addon: Capability
  /** Whether `nft` can load the data plane's rules, including a NAT chain. */
  readonly nftables: Capability
  /** Whether `nft` can load the rules of the nftables balancer. */
  readonly balancer: Capability
  readonly vxlan: Capability
  /** Whether the kernel has IPVS, and `nft` can load the rules that mark its packets. */
  readonly ipvs: Capability
  /** The IPVS schedulers that the kernel lacks. */
  readonly missingSchedulers: readonly Scheduler[]
  /** Whether the nftables `bridge` family is available to filter each task's frames. */
  readonly portGuard: Capability
  /**
   * Whether a TAP device can be created. This process encrypts the packets that pass through it.
   */
  readonly encryption: Capability
  readonly macvlan: Capability
  readonly ipvlan: Capability
}

/** The balancer that a node uses, and the reason for the choice. */
export interface DriverChoice {
  readonly driver: 'ipvs' | 'nftables' | 'userspace'
  readonly reason: string
  /** Set if the host cannot use a kernel balancer: how to change that. */
  readonly advice?: string
}

/**
 * Runs the probes. Missing host features are reported in the result and never cause a rejection.
 * With `skipsDevices`, VXLAN, macvlan and ipvlan are not tested, nor their modules loaded.
 */
export async function probeCapabilities(
  load: NativeLoad,
  { skipsDevices = false }: { readonly skipsDevices?: boolean } = {},
): Promise<NetworkCapabilities> {
  const isRoot = process.geteuid?.() === 0
  const root = isRoot
    ? available('this process is root')
    : missing('this process is not root', 'run the daemon as root')
  if (load.type === 'absent' || !isRoot) {
    const addon = load.type === 'absent' ? missing(load.reason, BUILD_ADDON) : available('loaded')
    const untested = missing('not tested: needs root and the addon', root.advice ?? BUILD_ADDON)
    return { root, addon, ...sameForAll(untested) }
  }
  const addon = available('loaded')
  try {
    // The probes mostly wait for the kernel, so they run side by side. Each group has its own
    // namespace, because `nft` may fail if another one changes the rules at the same time.
    const [balancers, rules, devices] = await allFinished([
      inTemporaryNetns(load.native, probeBalancers),
      inTemporaryNetns(load.native, probePlaneRules),
      skipsDevices ? undefined : inTemporaryNetns(load.native, probeDevices),
    ])
    return { root, addon, ...sameForAll(missing('not tested')), ...balancers, ...rules, ...devices }
  } catch (error) {
    const unavailable = missing(errorText(error), NEEDS_PRIVILEGES)
    return { root, addon, ...sameForAll(unavailable) }
  }
}

/**
 * Chooses the best balancer that the host supports, in the order IPVS, nftables, userspace.
 * Balancers that come before `best` are not considered.
 */
export function chooseDriver(
  found: NetworkCapabilities,
  best: DriverChoice['driver'] = 'ipvs',
): DriverChoice {
  if (best === 'userspace') return { driver: best, reason: 'set by a daemon option' }
  const usesIpvs = best === 'ipvs' && found.ipvs.isAvailable
  const needs = [found.root, found.addon, found.nftables, usesIpvs ? found.ipvs : found.balancer]
  const lacking = needs.find(({ isAvailable }) => !isAvailable)
  if (lacking !== undefined) {
    const { text: reason, advice = 'run "skein doctor"' } = lacking
    return { driver: 'userspace', reason, advice }
  }
  if (best === 'nftables') return { driver: best, reason: 'set by a daemon option' }
  return { driver: usesIpvs ? 'ipvs' : 'nftables', reason: found.ipvs.text }
}

type KernelCapabilities = Omit<NetworkCapabilities, 'root' | 'addon'>

function sameForAll(capability: Capability): KernelCapabilities {
  const devices = {
    vxlan: capability,
    encryption: capability,
    macvlan: capability,
    ipvlan: capability,
  }
  return {
    nftables: capability,
    balancer: capability,
    ipvs: capability,
    missingSchedulers: [],
    portGuard: capability,
    ...devices,
  }
}

async function probeBalancers(
  native: Native,
  netns: string,
): Promise<Pick<KernelCapabilities, 'ipvs' | 'missingSchedulers' | 'balancer'>> {
  return {
    ...(await probeIpvs(native, netns)),
    balancer: await probeRules('the nftables balancer', () =>
      runNft(balancerRules(kernelNames(PROBE_ID).balancerTable, 'ipv4').script, netns),
    ),
  }
}

async function probePlaneRules(
  native: Native,
  netns: string,
): Promise<Pick<KernelCapabilities, 'nftables' | 'portGuard' | 'encryption'>> {
  return {
    nftables: await probeRules('nftables with nat', () => probeNft(netns)),
    portGuard: await runProbe('nftables for bridges', () => probeGuard(netns)),
    encryption: await runProbe('TUN devices', () => probeTap(native, netns)),
  }
}

async function probeDevices(
  native: Native,
  netns: string,
): Promise<Pick<KernelCapabilities, 'vxlan' | 'macvlan' | 'ipvlan'>> {
  const route = { protocol: 'route', netns } as const
  const probeChild = (name: string, kind: (parent: number) => LinkKind): Promise<void> =>
    withSocket(native, route, (socket) => createChildDevice(socket, name, kind))
  return {
    vxlan: await runProbe('VXLAN devices', () =>
      withSocket(native, route, (socket) =>
        socket.request(newLink({ name: 'probe0' }, { kind: 'vxlan', id: 1, port: 4789 })),
      ),
    ),
    macvlan: await runProbe('macvlan devices', () =>
      probeChild('probe1', (parent) => ({ kind: 'macvlan', parent, mode: 'bridge' })),
    ),
    ipvlan: await runProbe('ipvlan devices', () =>
      probeChild('probe2', (parent) => ({ kind: 'ipvlan', parent, mode: 'l2' })),
    ),
  }
}

async function probeTap(native: Native, netns: string): Promise<void> {
  try {
    native.close(await native.openTap(netns, 'probe3'))
  } catch (error) {
    throw fromNative(error, 'open /dev/net/tun')
  }
}

/** Creates a device on top of a new parent. Both go away with the namespace. */
async function createChildDevice(
  socket: NetlinkSocket,
  name: string,
  childKind: (parent: number) => LinkKind,
): Promise<void> {
  await socket.request(newLink({ name: `${name}-parent` }, { kind: 'bridge' }))
  const parent = await findLink(socket, `${name}-parent`)
  if (parent !== undefined) await socket.request(newLink({ name }, childKind(parent.index)))
}

/** Checks whether IPVS is available and which schedulers are missing. */
async function probeIpvs(
  native: Native,
  netns: string,
): Promise<Pick<KernelCapabilities, 'ipvs' | 'missingSchedulers'>> {
  let absent: readonly Scheduler[] = []
  const ipvs = await runProbe('IPVS', async () => {
    await withSocket(native, { protocol: 'generic', netns }, async (socket) => {
      absent = await missingSchedulers(native, socket)
    })
    const marks = markRules(kernelNames(PROBE_ID).balancerTable, false)
    await runNft(
      marks.script(() => ''),
      netns,
    )
  })
  if (absent.length === 0 || !ipvs.isAvailable) return { ipvs, missingSchedulers: absent }
  if (schedulerFor('wrr', absent) === undefined) {
    return {
      ipvs: missing('cannot use IPVS: no scheduler is available'),
      missingSchedulers: absent,
    }
  }
  const text = `${ipvs.text} without ${absent.join(', ')}; other schedulers are used instead`
  return { ipvs: { ...ipvs, text }, missingSchedulers: absent }
}

/** Loads the port guard's real rules. */
async function probeGuard(netns: string): Promise<void> {
  await runNft(
    buildGuardRuleset(kernelNames(PROBE_ID)).script(() => ''),
    netns,
  )
}

/** Loads the data plane's real rules, with one element in each set. */
async function probeNft(netns: string): Promise<void> {
  const examples = {
    address: '192.0.2.1',
    ether_addr: '02:00:00:00:00:01',
    mark: '1',
    inet_service: '1',
  } as const
  const ruleset = buildBaseRuleset(kernelNames(PROBE_ID), 'ipv4')
  const script = ruleset.script((set) => {
    const type = DATA_PLANE_SETS[set]
    const key = type.key.map((field) => examples[field])
    return formatElement('data' in type ? { key, data: examples[type.data] } : { key })
  })
  await runNft(script, netns)
}

function probeRules(subject: string, load: () => Promise<void>): Promise<Capability> {
  return runProbe(subject, load, nftAdvice)
}

/** Tells apart a missing `nft`, a kernel that refuses the rules, and an `nft` that does. */
export function nftAdvice(error: unknown): string {
  if (isSwarmError(error, 'UNAVAILABLE')) return installAdviceFor(PROGRAMS.nftables)
  const text = errorText(error)
  if (text.includes('not permitted')) return NEEDS_PRIVILEGES
  if (/Could not process rule|not supported/i.test(text))
    return 'use a kernel with the options that Skein needs, or reboot if it was just upgraded'
  if (!text.includes('Error:')) return 'fix the cause of this error'
  return `this nft rejects Skein's rules: use nftables ${PROGRAMS.nftables.bug.fixedIn} or later, and the newest Skein`
}

async function runProbe(
  subject: string,
  step: () => Promise<unknown>,
  adviceFor?: (error: unknown) => string,
): Promise<Capability> {
  try {
    await step()
    return available(`the kernel has ${subject}`)
  } catch (error) {
    return missing(`cannot use ${subject}: ${errorText(error)}`, adviceFor?.(error))
  }
}

async function withSocket(
  native: Native,
  options: { readonly protocol: Protocol; readonly netns: string },
  use: (socket: NetlinkSocket) => Promise<unknown>,
): Promise<void> {
  await using socket = await NetlinkSocket.open(native, options)
  await use(socket)
}

/** Runs `use` in a temporary network namespace. @throws NetlinkError if none can be created */
async function inTemporaryNetns<T>(
  native: Native,
  use: (native: Native, netns: string) => Promise<T>,
): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'skein-probe-'))
  const netns = join(directory, 'netns')
  try {
    try {
      await native.createNetns(netns)
    } catch (error) {
      throw fromNative(error, 'create a network namespace')
    }
    try {
      return await use(native, netns)
    } finally {
      await native.removeNetns(netns)
    }
  } finally {
    rmSync(directory, { recursive: true })
  }
}

function available(text: string): Capability {
  return { isAvailable: true, text }
}

function missing(text: string, advice?: string): Capability {
  return { isAvailable: false, text, ...(advice === undefined ? {} : { advice }) }
}
