/* What nodes say on their link: only those with the key are heard, and nothing damaged is. */
import test from 'ava'
import { assert, integer, nat, property, uint8Array } from 'fast-check'
import { BEACON_BYTES, beaconKey, decodeBeacon, encodeBeacon } from './beacon-message.ts'
import { speakingAddresses } from './beacon.ts'

const KEY = beaconKey('members', 'swarm')
const KEYS = { here: KEY, seek: beaconKey('joiners', 'swarm'), answer: undefined }
const MESSAGE = {
  type: 'here',
  port: 2377,
  nonce: new Uint8Array(16).fill(7),
  nodeId: 'abcdefghijklmnopqrstuvwxy',
} as const

test('a message is read as it was written, with the key of its type alone', (t) => {
  const bytes = encodeBeacon(MESSAGE, KEY)
  t.is(bytes.length, BEACON_BYTES)
  t.deepEqual(decodeBeacon(bytes, KEYS), MESSAGE)
  t.is(decodeBeacon(bytes, { ...KEYS, here: beaconKey('members', 'other') }), undefined)
  t.is(decodeBeacon(encodeBeacon({ ...MESSAGE, type: 'seek' }, KEY), KEYS), undefined)
  t.is(decodeBeacon(encodeBeacon({ ...MESSAGE, type: 'answer' }, KEY), KEYS), undefined)
})

test('damaged and foreign datagrams are not heard', (t) => {
  const whole = encodeBeacon(MESSAGE, KEY)
  assert(
    property(nat(BEACON_BYTES - 1), integer({ min: 1, max: 255 }), (at, change) => {
      const damaged = Uint8Array.from(whole)
      damaged[at] = (damaged[at] ?? 0) ^ change
      return decodeBeacon(damaged, KEYS) === undefined
    }),
  )
  assert(property(uint8Array(), (bytes) => decodeBeacon(bytes, KEYS) === undefined))
  for (const length of [0, BEACON_BYTES - 1]) {
    t.is(decodeBeacon(whole.subarray(0, length), KEYS), undefined)
  }
  t.is(decodeBeacon(Uint8Array.from([...whole, 0]), KEYS), undefined)
})

test('a node speaks once on each link and family, and on none from a loopback address', (t) => {
  const named = {
    lo: [{ address: '127.0.0.1', internal: true }],
    eth0: ['10.0.0.1', '10.0.0.2', 'fd00::1', 'fe80::1'].map((address) => {
      return { address, internal: false }
    }),
    docker0: [{ address: '172.17.0.1', internal: false }],
  }
  const from = (host: string): string[] =>
    speakingAddresses(host, named).map(({ address }) => address)
  t.deepEqual(from('0.0.0.0'), ['10.0.0.1', 'fd00::1', 'fe80::1'])
  t.deepEqual(from('10.0.0.2'), ['10.0.0.2'])
  t.deepEqual(from('127.0.0.1'), [])
})
