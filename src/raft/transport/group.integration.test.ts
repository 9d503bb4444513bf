/* Tests complete members created by `Raft.start`, using files and TCP, with and without TLS. */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Packr } from 'msgpackr'
import test, { type ExecutionContext } from 'ava'
import { testUnless } from '../../base/testing/needs.ts'
import { JsonMachine, Raft, isRaftError, type StartSettings, type TlsSettings } from '../index.ts'
import { decodeHello, encodeHello } from './tcp-hello.ts'

const host = `127.${process.pid >> 16}.${(process.pid >> 8) & 255}.${process.pid & 255}`
const members = { a: `${host}:7001`, b: `${host}:7002` }

type Counter = JsonMachine<{ value: number }, number, number>

function newCounter(): Counter {
  return new JsonMachine({ value: 0 }, (state, add) => (state.value += add))
}

async function temporaryDirectory(t: ExecutionContext): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'raft-group-'))
  t.teardown(() => rm(path, { recursive: true, force: true }))
  return path
}

type Overrides = Partial<StartSettings<number>>

test.serial(
  'a member joins, is staged, accepts commands and restarts from its own state',
  async (t) => {
    await growGroup(t, await temporaryDirectory(t), () => ({}))
  },
)

const hasOpenssl = spawnSync('openssl', ['version']).status === 0

testUnless(hasOpenssl ? undefined : { need: 'openssl', reason: 'it is not installed' }).serial(
  'members with certificates form a group that rejects other peers',
  async (t) => {
    const directory = await temporaryDirectory(t)
    const ssl = (...args: string[]): void =>
      void execFileSync('openssl', args, { cwd: directory, stdio: 'pipe' })
    const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-days', '2']
    ssl('req', '-x509', ...newKey, '-subj', '/CN=the group', '-keyout', 'ca.key', '-out', 'ca.pem')
    for (const id of ['a', 'b', 'c']) {
      const authority = ['-CA', 'ca.pem', '-CAkey', 'ca.key']
      ssl(
        'req',
        '-x509',
        ...newKey,
        '-subj',
        `/CN=${id}`,
        ...authority,
        '-keyout',
        `${id}.key`,
        '-out',
        `${id}.pem`,
      )
    }
    const read = (name: string): Promise<Buffer> => readFile(join(directory, name))
    const ca = await read('ca.pem')
    const identity = async (id: string): Promise<TlsSettings> => ({
      key: await read(`${id}.key`),
      cert: await read(`${id}.pem`),
      ca,
    })
    const identities = { a: await identity('a'), b: await identity('b') }
    await growGroup(t, directory, (id) => ({ tls: identities[id] }))

    const settings = { id: 'a', listen: members.a, bootstrap: { a: members.a } }
    const machine = newCounter()
    const directoryOfA = join(directory, 'alone')
    const tls = identities.a
    await using a = await Raft.start({
      ...settings,
      directory: directoryOfA,
      stateMachine: machine,
      tls,
    })
    await a.submit(machine.encode(1))
    const other = { id: 'b', listen: members.b, stateMachine: newCounter(), join: true }
    const untrustedPeers = [{}, { tls: await identity('c') }]
    for (const [position, untrusted] of untrustedPeers.entries()) {
      await using b = await Raft.start({
        ...other,
        ...untrusted,
        directory: join(directory, `s${position}`),
      })
      const added = a.addVoter('b', members.b, { staging: true, timeoutMs: 700 })
      t.true(isRaftError(await t.throwsAsync(added)))
      t.is(b.leader, undefined)
      await a.removeServer('b')
    }
  },
)

async function growGroup(
  t: ExecutionContext,
  directory: string,
  overrides: (id: 'a' | 'b') => Overrides,
): Promise<void> {
  const start = (
    id: 'a' | 'b',
    stateMachine: Counter,
    settings: Overrides,
  ): Promise<Raft<number>> =>
    Raft.start({
      id,
      listen: members[id],
      directory: join(directory, id),
      stateMachine,
      ...settings,
      ...overrides(id),
    })
  const machine = newCounter()
  await t.throwsAsync(start('a', machine, {}), { message: /is empty; pass `bootstrap`/ })
  await t.throwsAsync(start('a', machine, { bootstrap: { b: members.b } }), {
    message: /server a is missing/,
  })
  await using a = await start('a', machine, { bootstrap: { a: members.a } })
  t.is((await a.submit(machine.encode(1))).response, 1)
  const b = await start('b', newCounter(), { join: true })
  await a.addVoter('b', members.b, { staging: true, timeoutMs: 10_000 })
  t.is((await b.submit(machine.encode(10))).response, 11)
  const error = await t.throwsAsync(b.apply(machine.encode(1)))
  t.deepEqual(isRaftError(error) ? error.leader : undefined, { id: 'a', address: members.a })
  await b.shutdown()
  const second = newCounter()
  await using restarted = await start('b', second, {})
  t.is((await restarted.submit(machine.encode(100))).response, 111)
  t.is(second.state.value, 111)
  await a.shutdown({ transfer: true })
}

test('a hello from the first release is accepted; one with no common format is rejected', (t) => {
  const hello = { from: 'a', to: 'b', lane: 'bulk', address: undefined } as const
  const pack = (...fields: unknown[]): Uint8Array => new Packr({ useRecords: false }).pack(fields)
  t.deepEqual(decodeHello(pack(1, 'a', 'b', 'bulk')), hello)
  t.deepEqual(decodeHello(encodeHello({ ...hello, address: 'x:1' })), { ...hello, address: 'x:1' })
  t.deepEqual(decodeHello(pack(1, 'a', 'b', 'bulk', undefined, [1, 2], 'more')), hello)
  t.throws(() => decodeHello(pack(1, 'a', 'b', 'bulk', undefined, [2, 3])), {
    message: /one major version at a time/,
  })
})
