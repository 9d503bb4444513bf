/* Tests that discovery accepts only intact datagrams that are tagged with the right key. */
import test from 'ava'
import { assert, integer, nat, property, uint8Array } from 'fast-check'
import { BEACON_BYTES, beaconKey, decodeBeacon, encodeBeacon } from './beacon-message.ts'
import { announceSources } from './beacon.ts'

const KEY = beaconKey('members', 'swarm')
const KEYS = { here: KEY, seek: beaconKey('joiners', 'swarm'), answer: undefined }
const MESSAGE = {
  type: 'here',
  port: 2377,
  nonce: new Uint8Array(16).fill(7),
  nodeId: 'abcdefghijklmnopqrstuvwxy',
} as const

test('a message round-trips, but only with the key for its type', (t) => {
  const bytes = encodeBeacon(MESSAGE, KEY)
  t.is(bytes.length, BEACON_BYTES)
  t.deepEqual(decodeBeacon(bytes, KEYS), MESSAGE)
  t.is(decodeBeacon(bytes, { ...KEYS, here: beaconKey('members', 'other') }), undefined)
  t.is(decodeBeacon(encodeBeacon({ ...MESSAGE, type: 'seek' }, KEY), KEYS), undefined)
  t.is(decodeBeacon(encodeBeacon({ ...MESSAGE, type: 'answer' }, KEY), KEYS), undefined)
})

test('corrupted and foreign datagrams are rejected', async (t) => {
  const intact = encodeBeacon(MESSAGE, KEY)
  await assert(
    property(nat(BEACON_BYTES - 1), integer({ min: 1, max: 255 }), (offset, change) => {
      const damaged = Uint8Array.from(intact)
      damaged[offset] = (damaged[offset] ?? 0) ^ change
      return decodeBeacon(damaged, KEYS) === undefined
    }),
  )
  await assert(property(uint8Array(), (bytes) => decodeBeacon(bytes, KEYS) === undefined))
  for (const length of [0, BEACON_BYTES - 1]) {
    t.is(decodeBeacon(intact.subarray(0, length), KEYS), undefined)
  }
  t.is(decodeBeacon(Uint8Array.from([...intact, 0]), KEYS), undefined)
})

test('a node announces once per interface and family, and never from a loopback address', (t) => {
  const interfaces = {
    lo: [{ address: '127.0.0.1', internal: true }],
    eth0: ['10.0.0.1', '10.0.0.2', 'fd00::1', 'fe80::1'].map((address) => {
      return { address, internal: false }
    }),
    docker0: [{ address: '172.17.0.1', internal: false }],
  }
  const sourcesFor = (host: string): string[] =>
    announceSources(host, interfaces).map(({ address }) => address)
  t.deepEqual(sourcesFor('0.0.0.0'), ['10.0.0.1', 'fd00::1', 'fe80::1'])
  t.deepEqual(sourcesFor('10.0.0.2'), ['10.0.0.2'])
  t.deepEqual(sourcesFor('127.0.0.1'), [])
})
