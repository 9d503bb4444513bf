import test from 'ava'
import { parseUnlockTpm } from './unlock-flags.ts'

function parse(flags: Readonly<Record<string, string>>, toolsTcti?: string) {
  const all: Record<string, string> = { 'unlock-tpm': 'true', ...flags }
  return parseUnlockTpm((name) => all[name], toolsTcti)
}

test('the flag selects the TPM, or else TPM2TOOLS_TCTI, or else the kernel’s device', (t) => {
  t.is(parse({})?.tcti, 'device:/dev/tpmrm0')
  t.is(parse({}, 'tabrmd')?.tcti, 'tabrmd')
  t.is(parse({ 'unlock-tpm-device': '/dev/tpmrm1' }, 'tabrmd')?.tcti, 'device:/dev/tpmrm1')
  t.is(parse({ 'unlock-tpm-device': 'swtpm:path=/a' })?.tcti, 'swtpm:path=/a')
  t.is(parse({ 'unlock-tpm': 'false', 'unlock-tpm-pcrs': '7' }), undefined)
  t.throws(() => parse({ 'unlock-tpm-device': './tpm' }), { message: /must be a path/ })
  t.throws(() => parseUnlockTpm((name) => (name === 'unlock-tpm-pcrs' ? '7' : undefined)), {
    message: '--unlock-tpm-pcrs requires --unlock-tpm',
  })
})

test('PCR lists are normalised, and invalid ones are refused', (t) => {
  const pcrs = (text: string) => parse({ 'unlock-tpm-pcrs': text })?.pcrs
  for (const text of ['0,7', '7+0', ' SHA256: 7, 0, 7 '])
    t.deepEqual(pcrs(text), { bank: 'sha256', indexes: [0, 7] })
  t.is(pcrs('none'), undefined)
  for (const text of ['', 'sha256:', '24', 'md5:7', '0-7', 'sha1:0+sha256:7', '0,1,2,3,4,5,6,7,8'])
    t.throws(() => pcrs(text), { message: /--unlock-tpm-pcrs/ }, text)
})
