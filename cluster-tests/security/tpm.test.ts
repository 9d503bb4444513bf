/** Tests `--unlock-tpm` with real daemons, each with its own software TPM. */
import { cpSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, api, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SoftwareTpm } from '../../src/cluster/tpm/testing/software-tpm.ts'
import { parseUnlockKey } from '../../src/identity/unlock-key.ts'
import { findFilesContaining } from '../harness/disk-search.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import type { SwarmJson } from '../../src/api/swarm/swarm-json.ts'
import type { InfoJson } from '../../src/api/system/info-json.ts'

const test = testRequiring('swtpm')

const SUBNET = 244
const PASSWORD = 'correct-horse-battery-staple'

const sealedKeyPath = (node: Daemon): string => join(node.dataDirectory, 'swarm/unlock-key.tpm')
const nodeKey = (node: Daemon): Buffer => readFileSync(join(node.dataDirectory, 'swarm/node.key'))
const isEncrypted = (node: Daemon): boolean => nodeKey(node).length > 32

async function info(node: Daemon): Promise<InfoJson> {
  return (await api(node.socket, 'GET', '/info')) as InfoJson
}

async function untilTpm(node: Daemon, state: string): Promise<void> {
  await until(`the TPM of ${node.options.name} to be ${state}`, async () => {
    return (await info(node)).SkeinTpm?.State === state
  })
}

function untilTrue(description: string, condition: () => boolean): Promise<boolean> {
  return until(description, () => Promise.resolve(condition()))
}

async function unlock(node: Daemon, key: string): Promise<void> {
  await api(node.socket, 'POST', '/swarm/unlock', { UnlockKey: key })
}

async function tpmFinding(node: Daemon, env: Record<string, string> = {}): Promise<string> {
  const { stdout } = await run(SKEIN, ['--host', `unix://${node.socket}`, 'doctor'], { env })
  return /^.*TPM: .*/m.exec(stdout)?.[0] ?? stdout
}

test.serial('a manager unlocks itself, but not with another TPM or a changed PCR', async (t) => {
  await using tpm = await SoftwareTpm.create()
  await using otherTpm = await SoftwareTpm.create()
  const pcrs = { SKEIN_UNLOCK_TPM_PCRS: '7' }
  await using swarm = new TestSwarm(
    2,
    SUBNET,
    [tpm, otherTpm].map((device) => ({ env: { ...device.daemonEnvironment, ...pcrs } })),
  )
  const [manager, thief] = [swarm.node(0), swarm.node(1)]
  await manager.start()
  await skeinOk(manager, 'swarm', 'init')
  const seed = nodeKey(manager)
  await swarm.loadImage()
  await skeinOk(manager, 'service', 'create', '--detach', '--env', `KEY=${PASSWORD}`, IMAGE)
  await swarm.untilRunning(manager, 1)
  await skeinOk(manager, 'swarm', 'update', '--autolock')
  const key = await skeinOk(manager, 'swarm', 'unlock-key', '--rotate', '--quiet')
  t.is((await info(manager)).SkeinTpm?.Summary, 'key sealed (PCRs sha256:7)')
  const token = await skeinOk(manager, 'swarm', 'join-token', '--quiet', 'manager')

  await swarm.cutPower(manager)
  const keyBytes = Buffer.from(parseUnlockKey(key))
  for (const secret of [PASSWORD, token.slice(-25), key.slice(-43), keyBytes, seed]) {
    t.deepEqual(findFilesContaining(secret, manager.dataDirectory), [])
    t.false(readFileSync(manager.logPath).includes(secret))
  }
  cpSync(join(manager.dataDirectory, 'swarm'), join(thief.dataDirectory, 'swarm'), {
    recursive: true,
  })
  await tpm.reboot()
  await swarm.start()
  t.is((await info(manager)).Swarm.LocalNodeState, 'active')
  await untilTrue('the task to restart', () => swarm.containerPids([manager]).length === 1)
  const { Swarm: stolen } = await info(thief)
  t.is(stolen.LocalNodeState, 'locked')
  t.regex(stolen.Error, /sealed by another TPM/)
  await thief.kill()

  await tpm.extend(7)
  await manager.restart()
  t.regex((await skein(manager, 'status')).stdout, /PCR sha256:7 changed/)
  await unlock(manager, key)
  await manager.restart()
  t.deepEqual((await info(manager)).SkeinTpm, {
    State: 'sealed',
    Summary: 'key sealed (PCRs sha256:7)',
    Problem: '',
  })
})

test.serial('a power cut does not undo autolock or a rotation (long)', async (t) => {
  await using tpm = await SoftwareTpm.create()
  await using otherTpm = await SoftwareTpm.create()
  const options = [tpm, otherTpm].map((device) => ({ env: device.daemonEnvironment }))
  await using swarm = new TestSwarm(2, SUBNET, options)
  const [manager, other] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(2)
  for (const rotate of [false, true]) {
    const { Spec, Version } = (await api(manager.socket, 'GET', '/swarm')) as SwarmJson
    const path = `/swarm/update?version=${Version.Index}&rotateManagerUnlockKey=${rotate}`
    const before = nodeKey(manager)
    await api(manager.socket, 'POST', path, {
      ...Spec,
      EncryptionConfig: { AutoLockManagers: true },
    })
    const key = await api(manager.socket, 'GET', '/swarm/unlockkey')
    await Promise.all([manager.kill(), other.kill()])
    const stored = nodeKey(manager)
    t.notDeepEqual(stored, before)
    // Without a quorum, the manager knows only what its own disk records as committed.
    await manager.start()
    await untilTpm(manager, 'sealed')
    t.deepEqual(await api(manager.socket, 'GET', '/swarm/unlockkey'), key)
    t.deepEqual(nodeKey(manager), stored)
    if (rotate) break
    await other.start()
    await untilTpm(other, 'sealed')
    await skeinOk(manager, 'swarm', 'update', '--autolock')
    t.deepEqual(await api(manager.socket, 'GET', '/swarm/unlockkey'), key)
  }
})

test.serial(
  'the sealed key follows roles, rotations and the autolock setting (long)',
  async (t) => {
    await using tpm = await SoftwareTpm.create()
    const keyFile = join(tpm.directory, 'key.txt')
    const env = { ...tpm.daemonEnvironment, SKEIN_UNLOCK_KEY_FILE: keyFile }
    await using swarm = new TestSwarm(3, SUBNET, [{}, {}, { env }])
    const [first, node] = [swarm.node(0), swarm.node(2)]
    await swarm.start()
    await swarm.form(2)
    await skeinOk(first, 'swarm', 'update', '--autolock')
    t.regex(await skeinOk(node, 'info'), /TPM Unlock: not in use \(not an active manager\)/)

    await tpm.cutPower()
    await skeinOk(first, 'node', 'promote', 'n3')
    const hasProblem = async (): Promise<boolean> =>
      /n3.*may stay locked after a restart: cannot use the TPM/.test(await skeinOk(first, 'status'))
    await until('another manager to report the problem', hasProblem)
    await untilTrue('the node key to be encrypted', () => isEncrypted(node))
    await tpm.powerOn()
    await until('the problem to end', async () => !(await hasProblem()))
    await untilTpm(node, 'sealed')

    // The key is rotated while the manager is off, and its TPM then appears late.
    await node.kill()
    await tpm.cutPower()
    const before = nodeKey(node)
    const key = await skeinOk(first, 'swarm', 'unlock-key', '--rotate', '--quiet')
    await node.start()
    t.regex((await info(node)).Swarm.Error, /cannot use the TPM/)
    await tpm.powerOn()
    await untilTrue('the new key to be used', () => !nodeKey(node).equals(before))
    await node.restart()
    t.is(await skeinOk(node, 'swarm', 'unlock-key', '--quiet'), key)

    const isPlain = (): boolean => !isEncrypted(node) && !existsSync(sealedKeyPath(node))
    await skeinOk(first, 'node', 'demote', 'n3')
    await untilTrue('the worker to drop the key', isPlain)
    // Having the unlock key at start-up must not make the node assume that its key is encrypted.
    writeFileSync(keyFile, key)
    await node.restart()
    rmSync(keyFile)
    await skeinOk(first, 'node', 'promote', 'n3')
    await untilTpm(node, 'sealed')
    await untilTrue('the node key to be encrypted again', () => isEncrypted(node))
    await skeinOk(first, 'swarm', 'update', '--autolock=false')
    await untilTrue('the manager to drop the key', isPlain)
    t.regex((await skein(node, 'info')).stderr, /--unlock-tpm: the disk is not protected/)
    await skeinOk(node, 'swarm', 'update', '--autolock')
    t.true(existsSync(sealedKeyPath(node)))
    await skeinOk(node, 'swarm', 'leave', '--force')
    t.false(existsSync(sealedKeyPath(node)))
    await skeinOk(node, 'swarm', 'init', '--autolock')
    await node.restart()
    t.is((await info(node)).Swarm.LocalNodeState, 'active')
  },
)

test.serial(
  'the option can be added, tightened and removed on a locked manager (long)',
  async (t) => {
    await using tpm = await SoftwareTpm.create()
    const env: Record<string, string> = { TPM2TOOLS_TCTI: tpm.tcti }
    await using swarm = new TestSwarm(1, SUBNET, [{ env }])
    const node = swarm.node(0)
    const restartWith = async (variables: Record<string, string>): Promise<InfoJson['Swarm']> => {
      Object.assign(env, variables)
      await node.restart()
      return (await info(node)).Swarm
    }
    await node.start()
    await skeinOk(node, 'swarm', 'init', '--autolock')
    const key = await skeinOk(node, 'swarm', 'unlock-key', '--quiet')
    t.regex(await tpmFinding(node, tpm.daemonEnvironment), /^ok .* can seal and unseal/)
    t.regex((await restartWith(tpm.daemonEnvironment)).Error, /no sealed key was found/)
    await unlock(node, key)
    t.is(statSync(sealedKeyPath(node)).mode & 0o777, 0o600)

    t.is((await restartWith({ SKEIN_UNLOCK_TPM_PCRS: '0,7' })).LocalNodeState, 'active')
    await tpm.extend(0)
    t.regex((await restartWith({})).Error, /PCR sha256:0 changed/)
    t.regex(await tpmFinding(node), /^FAIL .* PCR sha256:0 changed/)

    t.is((await restartWith({ SKEIN_UNLOCK_TPM: 'false' })).LocalNodeState, 'locked')
    t.false(existsSync(sealedKeyPath(node)))
  },
)

test.serial(
  'a key file or a command unlocks a manager whose TPM is cleared or hangs (long)',
  async (t) => {
    await using tpm = await SoftwareTpm.create()
    const keyFile = join(tpm.directory, 'key.txt')
    const env = { ...tpm.daemonEnvironment, SKEIN_UNLOCK_KEY_FILE: keyFile }
    await using swarm = new TestSwarm(1, SUBNET, [{ env }])
    const node = swarm.node(0)
    await node.start()
    await skeinOk(node, 'swarm', 'init', '--autolock')
    const oldKey = await skeinOk(node, 'swarm', 'unlock-key', '--quiet')
    await tpm.run('clear')
    await node.restart()
    t.regex((await info(node)).Swarm.Error, /has been cleared/)
    writeFileSync(keyFile, oldKey)
    await untilTpm(node, 'sealed')
    rmSync(keyFile)
    await node.restart()
    const key = await skeinOk(node, 'swarm', 'unlock-key', '--rotate', '--quiet')

    writeFileSync(keyFile, oldKey)
    tpm.freeze()
    await node.restart()
    t.regex((await info(node)).Swarm.Error, /no answer within .*; --unlock-key-file: .* not hold/)
    await tpm.cutPower()
    await t.throwsAsync(unlock(node, oldKey), { message: /invalid key provided/ })
    await unlock(node, key)
    t.like(await info(node), { Swarm: { LocalNodeState: 'active' }, SkeinTpm: { State: 'failed' } })
  },
)
