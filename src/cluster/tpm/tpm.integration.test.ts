import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { unlimitedClock, until } from '../../base/testing/until.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { SEALED_KEY_FILE } from '../swarm-directory.ts'
import { SoftwareTpm } from './testing/software-tpm.ts'
import { CHECK_INTERVAL_MS, TpmUnlock } from './tpm-unlock.ts'
import { Tpm, type PcrSelection } from './tpm.ts'

const test = testRequiring('swtpm')

const PCR_7: PcrSelection = { bank: 'sha256', indexes: [7] }
const [OLD_KEY, NEW_KEY] = [new Uint8Array(32).fill(1), new Uint8Array(32).fill(2)]
const ENABLE = { from: undefined, to: OLD_KEY }

const done = (): Promise<void> => Promise.resolve()
const equalTo = (key: Uint8Array) => (other: Uint8Array) => Buffer.compare(key, other) === 0

/** Creates the component as a starting daemon does. Its timers fire only if `clock` is advanced. */
function boot({ tcti, directory }: SoftwareTpm, pcrs?: PcrSelection, clock = new ManualClock()) {
  return new TpmUnlock(
    { clock, random: systemRandom, log: silentLogger },
    { tcti, pcrs },
    directory,
  )
}

for (const pcrs of [undefined, PCR_7]) {
  const kind = pcrs === undefined ? 'without PCRs' : 'with PCRs'
  test(`a secret ${kind} is encrypted on the bus, and power cuts cause no lockout`, async (t) => {
    await using device = await SoftwareTpm.create()
    const tpm = new Tpm({ clock: unlimitedClock }, { tcti: device.tcti, pcrs })
    const secret = Buffer.from(systemRandom.bytes(32))
    const object = await tpm.seal(secret)
    t.true(secret.equals(await tpm.unseal(object)))
    for (const type of ['transient', 'persistent', 'loaded-session', 'saved-session'])
      t.is(await device.run('getcap', `handles-${type}`), '', type)
    const traffic = await device.traffic()
    t.true(traffic.includes(Buffer.from(object.public, 'base64')))
    t.false(traffic.includes(secret) || traffic.includes(secret.toString('hex')))
    await device.reboot()
    t.regex(await device.run('getcap', 'properties-variable'), /LOCKOUT_COUNTER: 0x0$/m)
  })
}

test('the TPM enforces the PCR policy, whatever the file says about it', async (t) => {
  await using device = await SoftwareTpm.create()
  const tpm = new Tpm({ clock: unlimitedClock }, { tcti: device.tcti, pcrs: PCR_7 })
  const object = await tpm.seal(OLD_KEY)
  await device.extend(7)
  await t.throwsAsync(tpm.unseal(object), { message: /^PCR sha256:7 changed/ })
  const values = [/0x(\w+)/.exec(await device.run('pcrread', 'sha256:7'))?.[1] ?? '']
  await t.throwsAsync(tpm.unseal({ ...object, pcrs: { ...PCR_7, values } }), {
    message: /a policy check failed/,
  })
  await t.throwsAsync(tpm.unseal({ ...object, pcrs: undefined }), {
    message: /authValue or authPolicy is not available/,
  })
  for (const type of ['transient', 'saved-session'])
    t.is(await device.run('getcap', `handles-${type}`), '', type)
})

test('an inactive bank, an owner password and a missing or hanging TPM are explained', async (t) => {
  await using device = await SoftwareTpm.create()
  const { tcti } = device
  await device.run('pcrallocate', 'sha1:none+sha256:all+sha384:none+sha512:none')
  await device.reboot()
  const sha1 = new Tpm({ clock: unlimitedClock }, { tcti, pcrs: { bank: 'sha1', indexes: [7] } })
  await t.throwsAsync(sha1.seal(OLD_KEY), {
    message: /sha1 PCR bank is not active \(active banks: sha256\)/,
  })
  const tpm = new Tpm({ clock: unlimitedClock }, { tcti })
  await device.run('changeauth', '-c', 'o', 'password')
  await t.throwsAsync(tpm.seal(OLD_KEY), { message: /owner hierarchy has a password/ })
  device.freeze()
  const impatient = {
    ...systemClock,
    after: (_: number, run: () => void) => systemClock.after(50, run),
  }
  await t.throwsAsync(new Tpm({ clock: impatient }, { tcti }).check(), { code: 'TIMED_OUT' })
  await device.cutPower()
  await t.throwsAsync(tpm.check(), { message: /it is missing, in use, or not accessible/ })
})

test('a rotation works without the TPM, and either key is recovered after a power cut during it', async (t) => {
  await using device = await SoftwareTpm.create()
  const path = join(device.directory, SEALED_KEY_FILE)
  const unlock = boot(device)
  await unlock.change(ENABLE, done)
  await device.cutPower()
  let halfway = ''
  await unlock.change({ from: OLD_KEY, to: NEW_KEY }, () => {
    halfway = readFileSync(path, 'utf8')
    return done()
  })
  await device.powerOn()
  await t.throwsAsync(boot(device).recover(equalTo(OLD_KEY)), { message: /outdated/ })
  writeFileSync(path, halfway)
  for (const key of [OLD_KEY, NEW_KEY]) t.deepEqual(await boot(device).recover(equalTo(key)), key)
})

test('a key with other PCRs survives a wrong bank, but not the next unlock', async (t) => {
  await using device = await SoftwareTpm.create()
  const path = join(device.directory, SEALED_KEY_FILE)
  await boot(device).change(ENABLE, done)
  const unlock = boot(device, { bank: 'sm3_256', indexes: [7] })
  await t.throwsAsync(unlock.recover(equalTo(OLD_KEY)), { message: /not active/ })
  t.true(existsSync(path))
  await unlock.change({ from: OLD_KEY, to: OLD_KEY }, done)
  t.is(unlock.status.state, 'failed')
  t.false(existsSync(path))
})

test('a running manager seals again if its TPM is cleared, but only reports a changed PCR', async (t) => {
  await using device = await SoftwareTpm.create()
  const clock = new ManualClock()
  const unlock = boot(device, PCR_7, clock)
  const check = async (): Promise<void> => {
    let isChecked = false
    const unsubscribe = unlock.onChange(() => (isChecked = true))
    await clock.advance(CHECK_INTERVAL_MS)
    await until(() => isChecked)
    unsubscribe()
  }
  const file = (): string => readFileSync(join(device.directory, SEALED_KEY_FILE), 'utf8')
  await unlock.change(ENABLE, done)
  t.regex(unlock.status.problem ?? '', /nothing was measured into PCR 7/)
  const first = file()
  await device.run('clear')
  await check()
  const second = file()
  t.not(second, first)
  t.is(unlock.status.state, 'sealed')
  await device.extend(7)
  await check()
  t.like(unlock.status, {
    state: 'failed',
    problem: 'PCR sha256:7 changed after the key was sealed',
  })
  t.is(file(), second)
})

test('a truncated key file is named, and the next unlock replaces it', async (t) => {
  await using device = await SoftwareTpm.create()
  await boot(device).change(ENABLE, done)
  truncateFiles(join(device.directory, SEALED_KEY_FILE))
  const unlock = boot(device)
  await t.throwsAsync(unlock.recover(equalTo(OLD_KEY)), {
    message: /unlock-key\.tpm is damaged; run "skein swarm unlock"/,
  })
  await unlock.change({ from: OLD_KEY, to: OLD_KEY }, done)
  t.deepEqual(await boot(device).recover(equalTo(OLD_KEY)), OLD_KEY)
})
