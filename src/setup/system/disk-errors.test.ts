import { spawnSync } from 'node:child_process'
import test from 'ava'

test('a process survives uncaught disk errors, but not a bug', (t) => {
  const script = `
    import { surviveDiskErrors } from '${import.meta.resolve('./disk-errors.ts')}'
    surviveDiskErrors({ error: ({ err }) => console.log(err.code) })
    const fail = (code) => { throw Object.assign(new Error(code), { code }) }
    setTimeout(async () => fail('ENOSPC'))
    setTimeout(() => fail('EIO'))
    setTimeout(() => fail('EROFS'))
    process.once('beforeExit', async () => fail('ERR_ASSERTION'))`
  const args = ['--input-type=module', '--eval', script]
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  t.is(stdout, 'ENOSPC\nEIO\nEROFS\n')
  t.regex(stderr, /Error: ERR_ASSERTION\n +at /)
  t.is(status, 1)
})
