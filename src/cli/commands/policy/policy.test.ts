/** Tests `skein policy` against a real socket and a real store. */
import test from 'ava'
import { manager, runInProcess } from '../../testing/skein.ts'

test('applying the same file twice changes nothing', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const environment = { SKEIN_HOST: `unix://${fixture.socketPath}` }
  const apply = () => runInProcess(['policy', 'apply', 'examples/policy.yml'], environment)
  t.regex((await apply()).out, /admission.privileged added as enforce/)
  t.is((await apply()).out, 'The policy is unchanged.\n')
})
