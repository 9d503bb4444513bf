/**
 * Cases for the IPVS table: what the driver programs, what it leaves alone, and how it recovers
 * from failures.
 */
import assert from 'node:assert/strict'
import { constants } from 'node:os'
import { seededRandom } from '../../src/base/random.ts'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { serviceText } from '../../src/network/netlink/generic/ipvs.ts'
import type { Native } from '../../src/host/addon.ts'
import { HostSettings } from '../../src/network/host-settings.ts'
import { missingSchedulers } from '../../src/network/ipvs/schedulers.ts'
import { NetlinkSocket } from '../../src/network/netlink/socket.ts'
import { SCHEDULERS } from '../../src/store/specs/service-labels.ts'
import type { VirtualServer } from '../../src/network/interfaces.ts'
import { nativeSettings } from '../../src/network/setting-access.ts'
import { tableDifference, buildTable } from '../../src/network/testing/ipvs-tables.ts'
import type { IpvsTable } from '../../src/network/testing/ipvs-tables.ts'
import type { TableService } from '../../src/network/ipvs/table.ts'
import { freshNamespace, openBalancer, openTable, sh, shInNamespace } from './case.ts'
import type { Case, CaseContext } from './case.ts'
import { ipvsadmLines, ipvsadmThresholds, tableLines, thresholdLines } from './ipvsadm-text.ts'
import {
  SERVICE_KEYS,
  chance,
  expectedLines,
  mutatedService,
  pick,
  randomServers,
  randomService,
} from './random-table.ts'
import { bothFamilies } from './topology.ts'

/** The two random cases run 10,000 sequences in total. */
const SEQUENCES_OF_EACH_KIND = 5_000
/** How often the table is cross-checked with ipvsadm. */
const SEQUENCES_PER_IPVSADM = 250

const matchAll = (): boolean => true

/** Builds `count` servers with `backendCount` backends each. */
function buildServers(count: number, backendCount: number, weight = 4): VirtualServer[] {
  return Array.from({ length: count }, (_, index) => ({
    id: `service${index}/tcp`,
    protocol: 'tcp',
    address: '0.0.0.0',
    port: 10_000 + index,
    backends: Array.from({ length: backendCount }, (_unused, n) => ({
      taskId: `t${index}.${n}`,
      nodeId: 'n',
      local: false,
      routed: true,
      address: `10.${32 + (index >> 8)}.${index & 255}.${n + 1}`,
      port: 8_080,
      weight,
    })),
  }))
}

async function everyOperation({ native, note }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  await using table = await openTable(native, netns)
  const random = seededRandom(4)
  let operations = 0
  let previous: IpvsTable = new Map()
  for (let round = 0; round < 40; round += 1) {
    const desired = buildTable(
      SERVICE_KEYS.filter(() => !chance(random, 5)).map((key) => randomService(random, key)),
    )
    const steps = tableDifference(previous, desired)
    operations += steps.length
    assert.deepEqual(await table.write(steps), [])
    assert.deepEqual(ipvsadmLines(netns), tableLines(desired))
    assert.deepEqual(ipvsadmThresholds(netns), thresholdLines(desired))
    assert.deepEqual(tableLines(await table.read(matchAll)), tableLines(desired))
    assert.deepEqual(tableDifference(await table.read(matchAll), desired), [])
    previous = desired
  }
  note(`${operations} operations in 40 tables, each compared with ipvsadm -Sn`)
}

async function randomTables({ native, note }: CaseContext): Promise<void> {
  const random = seededRandom(TEST_SEED)
  const netns = freshNamespace()
  await using table = await openTable(native, netns)
  const desired = new Map<string, TableService>()
  let operations = 0
  for (let round = 1; round <= SEQUENCES_OF_EACH_KIND; round += 1) {
    // Simulate another writer. The desired table must be reachable from any state.
    if (chance(random, 10))
      await table.write(tableDifference(await table.read(matchAll), new Map()))
    for (let change = random.integer(4); change >= 0; change -= 1) {
      const key = pick(random, SERVICE_KEYS)
      const text = serviceText(key)
      const service = desired.get(text)
      if (service === undefined) desired.set(text, randomService(random, key))
      else if (chance(random, 4)) desired.delete(text)
      else desired.set(text, mutatedService(random, service))
    }
    const steps = tableDifference(await table.read(matchAll), desired)
    operations += steps.length
    assert.deepEqual(await table.write(steps), [], `seed ${TEST_SEED}, sequence ${round}`)
    const lines = tableLines(desired)
    const actual = await table.read(matchAll)
    assert.deepEqual(tableLines(actual), lines, `seed ${TEST_SEED}, sequence ${round}`)
    assert.deepEqual(
      thresholdLines(actual),
      thresholdLines(desired),
      `seed ${TEST_SEED}, sequence ${round}`,
    )
    if (round % SEQUENCES_PER_IPVSADM === 0)
      assert.deepEqual(ipvsadmLines(netns), lines, `seed ${TEST_SEED}`)
  }
  note(`seed ${TEST_SEED}: ${SEQUENCES_OF_EACH_KIND} sequences, ${operations} operations`)
}

async function randomServersThroughDriver({ native, note }: CaseContext): Promise<void> {
  const random = seededRandom(TEST_SEED)
  const netns = freshNamespace()
  await using table = await openTable(native, netns)
  let balancer = await openBalancer(native, netns)
  let disturbances = 0
  for (let round = 1; round <= SEQUENCES_OF_EACH_KIND; round += 1) {
    const context = `seed ${TEST_SEED}, sequence ${round}`
    const servers = randomServers(random)
    const isDisturbed = chance(random, 20)
    if (isDisturbed) await deleteServicesExternally(table, random.integer(3))
    if (chance(random, 200)) {
      await balancer.close()
      balancer = await openBalancer(native, netns)
    }
    assert.deepEqual(await balancer.apply(servers.flatMap(bothFamilies)), [], context)
    if (isDisturbed) {
      disturbances += 1
      await balancer.check()
    }
    const lines = expectedLines(servers, true)
    assert.deepEqual(tableLines(await table.read(matchAll)), lines, context)
    if (round % SEQUENCES_PER_IPVSADM === 0) assert.deepEqual(ipvsadmLines(netns), lines, context)
  }
  await balancer.close()
  note(
    `seed ${TEST_SEED}: ${SEQUENCES_OF_EACH_KIND} sequences, ${disturbances} with outside interference`,
  )
}

/** Deletes some of the kernel's services behind the driver's back. */
async function deleteServicesExternally(
  table: Awaited<ReturnType<typeof openTable>>,
  keep: number,
): Promise<void> {
  const actual = await table.read(matchAll)
  const remaining = new Map([...actual].slice(0, keep))
  assert.deepEqual(await table.write(tableDifference(actual, remaining)), [])
}

async function foreignServices({ native }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  shInNamespace(
    netns,
    `ipvsadm -A -t 192.0.2.1:80 -s lc; ipvsadm -a -t 192.0.2.1:80 -r 192.0.2.2 -m -w 3
     ipvsadm -A -f 7 -s sh; ipvsadm -a -f 7 -r 192.0.2.3:0 -g; ipvsadm -A -f 7 -6 -s rr`,
  )
  const foreign = ipvsadmLines(netns)
  const balancer = await openBalancer(native, netns)
  const servers = buildServers(3, 2)
  assert.deepEqual(await balancer.apply(servers), [])
  assert.deepEqual(ipvsadmLines(netns), [...foreign, ...expectedLines(servers, false)].toSorted())
  await balancer.check()
  await balancer.remove()
  await balancer.close()
  assert.deepEqual(ipvsadmLines(netns), foreign)
}

async function adoptionAfterRestart({ native, note }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  const first = await openBalancer(native, netns)
  const servers = buildServers(20, 5)
  await first.apply(servers)
  await first.close()
  const desired = [...servers.slice(0, 10), ...buildServers(25, 3).slice(20)]
  const sent: number[] = []
  const second = await openBalancer(countingNative(native, sent), netns)
  const beforeApply = sent.length
  assert.deepEqual(await second.apply(desired), [])
  assert.deepEqual(ipvsadmLines(netns), expectedLines(desired, false))
  // Unchanged services are not rewritten. Expect one netlink exchange to list the services, one to
  // read each of the 20, and one to write the changes.
  const exchanges = sent.length - beforeApply
  assert.equal(exchanges, 1 + 20 + 1)
  await second.close()
  note(`${exchanges} exchanges`)
}

async function partialFailure({ native }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  const balancer = await openBalancer(native, netns)
  const [good, bad, other] = buildServers(3, 2)
  assert.ok(good !== undefined && bad !== undefined && other !== undefined)
  const multicast = {
    ...bad,
    backends: bad.backends.map((each) => ({ ...each, address: '224.0.0.1' })),
  }
  const disturbances = await balancer.apply([good, multicast, other])
  assert.deepEqual(
    disturbances.map(({ id }) => id),
    [bad.id],
  )
  assert.match(disturbances[0]?.message ?? '', /EINVAL/)
  const programmed = ipvsadmLines(netns)
  for (const line of expectedLines([good, other], false)) assert.ok(programmed.includes(line), line)
  assert.deepEqual(await balancer.apply([good, bad, other]), [])
  assert.deepEqual(ipvsadmLines(netns), expectedLines([good, bad, other], false))
  await balancer.close()
}

async function lostReplies({ native, note }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  const overruns: unknown[] = []
  const tinyBuffer: Native = {
    ...native,
    // Request the smallest receive buffer that the kernel allows.
    open: (protocol, path, _receiveBytes, sendBytes) => native.open(protocol, path, 1, sendBytes),
    exchange: async (...args) => {
      try {
        return await native.exchange(...args)
      } catch (error) {
        if (isOverrun(error)) overruns.push(error)
        throw error
      }
    },
  }
  const balancer = await openBalancer(tinyBuffer, netns)
  assert.deepEqual(await balancer.apply(buildServers(40, 10)), [])
  assert.deepEqual(overruns, [])
  // Clear the table, so that every change fails and the error replies overflow the buffer.
  shInNamespace(netns, 'ipvsadm -C')
  const desired = buildServers(40, 10, 9)
  assert.deepEqual(await balancer.apply(desired), [])
  assert.notEqual(overruns.length, 0, 'some replies must have been lost')
  assert.deepEqual(ipvsadmLines(netns), expectedLines(desired, false))
  await balancer.close()
  note(`${overruns.length} overruns of the receive buffer`)
}

function isOverrun(error: unknown): boolean {
  return error instanceof Error && 'errno' in error && error.errno === constants.errno.ENOBUFS
}

async function settingsApplied({ native }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  const balancer = await openBalancer(native, netns)
  const read = (name: string): string =>
    shInNamespace(netns, `cat /proc/sys/net/ipv4/vs/${name}`).trim()
  for (const name of [
    'conntrack',
    'expire_nodest_conn',
    'expire_quiescent_template',
    'sloppy_tcp',
    'conn_reuse_mode',
  ]) {
    assert.equal(read(name), '1', name)
  }
  assert.match(shInNamespace(netns, 'ipvsadm -L --timeout'), /8100 \d+ 300/)
  await balancer.close()
}

async function settingsRestored({ native }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  const state = (): string =>
    shInNamespace(netns, 'grep -H . /proc/sys/net/ipv4/vs/* 2>/dev/null; ipvsadm -L --timeout')
  // Run ipvsadm once to load the IPVS module.
  shInNamespace(netns, 'ipvsadm -Ln')
  const before = state()
  const hostSettings = new HostSettings(nativeSettings(native, netns))
  const balancer = await openBalancer(native, netns, { settings: hostSettings })
  assert.notEqual(state(), before)
  await balancer.remove()
  await balancer.close()
  await hostSettings.restore()
  assert.equal(state(), before)
}

async function schedulerFallback({ native, note }: CaseContext): Promise<void> {
  const netns = freshNamespace()
  await using socket = await NetlinkSocket.open(native, { protocol: 'generic', netns })
  const unavailable = await missingSchedulers(native, socket, [...SCHEDULERS, 'pigeon'])
  note(`missing: ${unavailable.join(', ')}`)
  assert.equal(unavailable.at(-1), 'pigeon')
  const missing = SCHEDULERS.filter((name) => name === 'mh' || unavailable.includes(name))
  const balancer = await openBalancer(native, netns, { missingSchedulers: missing })
  const [server] = buildServers(1, 2)
  assert.ok(server !== undefined)
  assert.deepEqual(await balancer.apply([{ ...server, scheduler: 'mh' }]), [])
  assert.match(shInNamespace(netns, 'ipvsadm -Ln'), /^FWM +-?\d+ (?:sh|dh|wrr) /m)
  await balancer.close()
}

async function preloadedSchedulers({ native }: CaseContext): Promise<void> {
  await using socket = await NetlinkSocket.open(native, {
    protocol: 'generic',
    netns: freshNamespace(),
  })
  const names = ['lblc', 'lblcr']
  const loaded = (): string[] => sh('cat /proc/modules').match(/^ip_vs_lblcr?(?= )/gm) ?? []
  assert.deepEqual(loaded(), [], 'this case must run before any that uses these schedulers')
  // This is what a process without CAP_SYS_MODULE sees.
  const ignored: Native = { ...native, requestModule: () => Promise.resolve() }
  assert.deepEqual(await missingSchedulers(ignored, socket, names), names)
  assert.deepEqual(loaded(), [])
  assert.deepEqual(await missingSchedulers(native, socket, names), [])
  assert.deepEqual(await missingSchedulers(ignored, socket, names), [])
}

function countingNative(native: Native, sent: number[]): Native {
  return {
    ...native,
    exchange: (socket, request, ...rest) => {
      sent.push(request.length)
      return native.exchange(socket, request, ...rest)
    },
  }
}

export const TABLE_CASES: readonly Case[] = [
  { title: 'IPVS is never left to load lblc and lblcr itself', run: preloadedSchedulers },
  { title: 'the result of every operation matches ipvsadm', run: everyOperation },
  { title: "the namespace's settings and idle timeouts are set at startup", run: settingsApplied },
  { title: 'settings and idle timeouts are restored', run: settingsRestored },
  { title: 'a missing scheduler is detected and replaced by a fallback', run: schedulerFallback },
  {
    title: 'foreign services are preserved, even when all of ours are removed',
    run: foreignServices,
  },
  {
    title: 'a restarted driver adopts its services and sends only the differences',
    run: adoptionAfterRestart,
  },
  {
    title: 'a rejected backend fails only its own server, which later recovers',
    run: partialFailure,
  },
  { title: 'the table converges despite lost replies (ENOBUFS)', run: lostReplies },
  {
    title: 'the kernel matches the model after 5,000 random sequences of all options',
    run: randomTables,
  },
  {
    title: 'the kernel matches the model after 5,000 random sequences through the driver',
    run: randomServersThroughDriver,
  },
]
