/**
 * Tests nf_tables and connection tracking against this machine's kernel, in temporary namespaces,
 * and compares the result with nft's output. Requires root and the built addon, and prints a notice
 * if either is missing.
 */
import type { ExecutionContext } from 'ava'
import {
  decodeConnection,
  deleteConnection,
  deleteConnections,
  dumpConnections,
  type Connection,
} from './conntrack.ts'
import { setLink } from '../rtnetlink/link.ts'
import { isNetlinkError } from '../netlink-error.ts'
import { NFNL_SUBSYS_NFTABLES } from './nfnetlink.ts'
import { addElements, deleteElements, flushElements, type NftElement } from './nft-element.ts'
import { readElements } from './nft-element-reader.ts'
import {
  addressField,
  concatFields,
  interfaceField,
  numberField,
  portField,
  protocolField,
} from './nft-field.ts'
import { decodeTableName, deleteTable, dumpTables } from './nftables.ts'
import type { NetlinkRequest } from '../message-writer.ts'
import type { NetlinkSocket } from '../socket.ts'
import { kernelTest, openSocketIn } from '../testing/sandbox.ts'

const TABLE = { family: 'ipv4', name: 'skein' } as const

const change = (socket: NetlinkSocket, ...requests: NetlinkRequest[]): Promise<void> =>
  socket.transaction(NFNL_SUBSYS_NFTABLES, requests)

const elementsOf = readElements

const slot = (service: number, index: number, backend = index): NftElement => ({
  key: [
    addressField(`10.96.${service >> 8}.${service & 255}`),
    protocolField('tcp'),
    portField(80),
    numberField(index),
  ],
  data: [addressField(`10.32.${backend}.1`), portField(8080)],
})

/** Returns a command that sends one datagram and ignores any reply. */
const udpSendCommand = (host: string, port: number): string =>
  `bash -c 'echo x >/dev/udp/${host}/${port}'`

async function failureErrno(t: ExecutionContext, promise: Promise<void>): Promise<string> {
  const error = await t.throwsAsync(promise)
  return isNetlinkError(error) ? error.errno : String(error)
}

kernelTest('added elements show up in nft and are read back unchanged', async (t, sandbox) => {
  sandbox.run(`nft 'table ip skein {
    chain reject_all { };
    map slots { type ipv4_addr . inet_proto . inet_service : ipv4_addr; };
    map ways { type ifname : verdict; }; }'`)
  await using socket = await openSocketIn(sandbox, 'netfilter')
  const table = TABLE
  const key = [addressField('10.96.0.1'), protocolField('tcp'), portField(80)]
  await change(
    socket,
    ...addElements({ table, set: 'slots' }, [{ key, data: [addressField('10.32.0.1')] }]),
    ...addElements({ table, set: 'ways' }, [
      { key: [interfaceField('eth0')], data: { verdict: 'jump', chain: 'reject_all' } },
      { key: [interfaceField('eth1')], data: { verdict: 'drop' } },
    ]),
  )
  const shown = sandbox.run('nft list table ip skein')
  t.regex(shown, /10\.96\.0\.1 \. tcp \. 80 : 10\.32\.0\.1/)
  t.regex(shown, /"eth0" : jump reject_all/)
  t.regex(shown, /"eth1" : drop/)
  const [slotRead] = await elementsOf(socket, { table, set: 'slots' })
  t.deepEqual(slotRead?.key, concatFields(key))
  const verdicts = await elementsOf(socket, { table, set: 'ways' })
  t.deepEqual(
    verdicts.map((element) => `${element.verdict?.verdict} ${element.verdict?.chain}`).toSorted(),
    ['drop undefined', 'jump reject_all'],
  )
  await change(socket, deleteTable(table))
  t.deepEqual((await socket.dump(dumpTables('ipv4'))).map(decodeTableName), [])
})

kernelTest(
  '16,000 elements are added to a map that nft created, and one is changed',
  async (t, sandbox) => {
    const key = 'typeof ip daddr . meta l4proto . th dport . numgen random mod 16'
    sandbox.run(`nft 'table ip skein { map slots { ${key} : ip daddr . th dport; }; }'`)
    await using socket = await openSocketIn(sandbox, 'netfilter')
    const slots = { table: TABLE, set: 'slots' }
    const all: NftElement[] = []
    for (let service = 0; service < 1000; service += 1) {
      for (let index = 0; index < 16; index += 1) all.push(slot(service, index))
    }
    await change(socket, ...addElements(slots, all))
    const read = await elementsOf(socket, slots)
    t.is(read.length, 16_000)
    t.deepEqual(
      read.map((element) => Buffer.from(element.key).toString('hex')).toSorted(),
      all.map((element) => Buffer.from(concatFields(element.key)).toString('hex')).toSorted(),
    )
    await change(
      socket,
      ...deleteElements(slots, [slot(5, 3)]),
      ...addElements(slots, [slot(5, 3, 99)]),
    )
    t.regex(
      sandbox.run(`nft get element ip skein slots '{ 10.96.0.5 . tcp . 80 . 3 }'`),
      /10\.96\.0\.5 \. tcp \. 80 \. 3 : 10\.32\.99\.1 \. 8080/,
    )
    await change(socket, flushElements(slots))
    t.deepEqual(await elementsOf(socket, slots), [])
  },
)

kernelTest('a set that is resized during a dump is read again', async (t, sandbox) => {
  sandbox.run("nft 'table ip skein { set peers { type ipv4_addr; }; }'")
  await using socket = await openSocketIn(sandbox, 'netfilter')
  const peers = { table: TABLE, set: 'peers' }
  const all = Array.from({ length: 600 }, (_, index) => ({
    key: [addressField(`10.1.${index >> 8}.${index & 255}`)],
  }))
  await change(socket, ...addElements(peers, all))
  let tornDumps = 2
  const resized: Pick<NetlinkSocket, 'dump'> = {
    dump: async (request) => {
      const messages = await socket.dump(request)
      if (tornDumps === 0) return messages
      tornDumps -= 1
      return [...messages, ...messages.slice(0, 1)]
    },
  }
  const elements = await readElements(resized, peers)
  t.is(tornDumps, 0)
  t.is(new Set(elements.map(({ key }) => key.join('.'))).size, all.length)
  tornDumps = Infinity
  const error = await t.throwsAsync(readElements(resized, peers))
  t.true(isNetlinkError(error, 'EINTR'), String(error))
})

kernelTest('a transaction is atomic and names the message that failed', async (t, sandbox) => {
  sandbox.run("nft 'table ip skein { map peers { type ipv4_addr : mark; }; }'")
  await using socket = await openSocketIn(sandbox, 'netfilter')
  const peers = { table: TABLE, set: 'peers' }
  const one = { key: [addressField('10.1.1.1')], data: [numberField(1)] }
  const two = { key: [addressField('10.1.1.2')], data: [numberField(1)] }
  const other = { ...one, data: [numberField(2)] }
  await change(socket, ...addElements(peers, [one]))
  t.is(await failureErrno(t, change(socket, ...addElements(peers, [two, other]))), 'EEXIST')
  t.is((await elementsOf(socket, peers)).length, 1)
  const missing = { table: TABLE, set: 'no_such' }
  const error = await t.throwsAsync(
    change(socket, ...addElements(peers, [two]), ...addElements(missing, [two])),
  )
  t.like(error, { errno: 'ENOENT', operation: 'add elements to nft set ipv4 skein no_such' })
  t.is((await elementsOf(socket, peers)).length, 1)
  t.is(await failureErrno(t, change(socket, ...deleteElements(peers, [two]))), 'ENOENT')
  t.like(await t.throwsAsync(() => elementsOf(socket, missing)), { errno: 'ENOENT' })
  await change(socket, ...addElements(peers, [one, two]))
  t.is((await elementsOf(socket, peers)).length, 2)
  await change(socket)
})

kernelTest('connections are read with their real destination and deleted', async (t, sandbox) => {
  await using route = await openSocketIn(sandbox)
  await route.request(setLink('lo', { up: true }))
  sandbox.run(`nft 'table ip nat {
    chain out { type nat hook output priority -100; ip daddr 10.9.9.9 dnat to 127.0.0.1; };
    chain marks { type filter hook output priority 0; udp dport 5300 ct mark set 7; }; }'`)
  sandbox.run('ip route add local 10.9.9.0/24 dev lo')
  const send = (host: string, port: number): string => sandbox.run(udpSendCommand(host, port))
  send('10.9.9.9', 5300)
  send('10.9.9.9', 5301)
  send('127.0.0.1', 5302)
  await using socket = await openSocketIn(sandbox, 'netfilter')
  const udp = async (): Promise<Connection[]> =>
    (await socket.dump(dumpConnections({ family: 'ipv4' })))
      .map(decodeConnection)
      .filter((each) => each.protocol === 17)
  const all = await udp()
  t.is(all.length, 3)
  const balanced = all.filter((each) => each.original.destination === '10.9.9.9')
  t.is(balanced.length, 2)
  t.true(balanced.every((each) => each.reply.source === '127.0.0.1'))
  t.deepEqual(
    balanced.map((each) => each.original.destinationPort).toSorted((a, b) => a - b),
    [5300, 5301],
  )
  const marked = await socket.dump(
    dumpConnections({ family: 'ipv4', mark: { value: 7, mask: 0xff } }),
  )
  t.deepEqual(
    marked.map(decodeConnection).map((each) => [each.mark, each.original.destinationPort]),
    [[7, 5300]],
  )
  const count = await deleteConnections(
    socket,
    { family: 'ipv4' },
    (each) => each.protocol === 17 && each.original.destination === '10.9.9.9',
  )
  t.is(count, 2)
  t.deepEqual(
    (await udp()).map((each) => each.original.destinationPort),
    [5302],
  )
  const [deleted] = balanced
  if (deleted === undefined) throw new Error('expected two connections')
  t.like(await t.throwsAsync(() => socket.request(deleteConnection(deleted))), { errno: 'ENOENT' })
})

/** A script that sends a datagram from a fixed source port. */
const FIXED_PORT_SENDER = `
  const socket = require('dgram').createSocket('udp4')
  socket.bind(4999, () => socket.send('x', 5303, '10.9.9.9', () => socket.close()))`

kernelTest(
  'deleting a connection does not affect a later one with the same original tuple',
  async (t, sandbox) => {
    await using route = await openSocketIn(sandbox)
    await route.request(setLink('lo', { up: true }))
    sandbox.run('ip route add local 10.9.9.0/24 dev lo')
    await using socket = await openSocketIn(sandbox, 'netfilter')
    const filter = { family: 'ipv4' } as const
    const sendWithDnatTo = async (target: string): Promise<Connection | undefined> => {
      sandbox.run(
        `nft 'add table ip t; delete table ip t; table ip t {
        chain out { type nat hook output priority -100; ip daddr 10.9.9.9 dnat to ${target}; }; }'`,
      )
      sandbox.run(`${process.execPath} -e "${FIXED_PORT_SENDER}"`)
      const seen = (await socket.dump(dumpConnections(filter))).map(decodeConnection)
      return seen.find(({ original }) => original.destinationPort === 5303)
    }
    const first = await sendWithDnatTo('127.0.0.1')
    if (first === undefined) throw new Error('nothing was sent')
    t.is(await deleteConnections(socket, filter, () => true), 1)
    const second = await sendWithDnatTo('127.0.0.2')
    t.deepEqual(second?.original, first.original)
    t.is(second?.reply.source, '127.0.0.2')
    t.like(await t.throwsAsync(() => socket.request(deleteConnection(first))), { errno: 'ENOENT' })
    t.is((await socket.dump(dumpConnections(filter))).length, 1)
  },
)

kernelTest('IPv6 connections are read and deleted', async (t, sandbox) => {
  await using route = await openSocketIn(sandbox)
  await route.request(setLink('lo', { up: true }))
  sandbox.run(
    `nft 'table ip6 t { chain c { type filter hook output priority 0; ct state new accept; }; }'`,
  )
  sandbox.run(udpSendCommand('::1', 5300))
  await using socket = await openSocketIn(sandbox, 'netfilter')
  const filter = { family: 'ipv6' } as const
  const seen = (await socket.dump(dumpConnections(filter))).map(decodeConnection)
  t.deepEqual(
    seen.map((each) => [each.original.source, each.reply.source, each.original.destinationPort]),
    [['::1', '::1', 5300]],
  )
  t.is(await deleteConnections(socket, filter, () => true), 1)
  t.deepEqual(await socket.dump(dumpConnections(filter)), [])
})
