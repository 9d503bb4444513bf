/** The longer tests are `on-demand/standbys.test.ts` and `on-demand/postgres-site.test.ts`. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { createJournal, readJournal, untilAdopted, untilTakenOver } from '../harness/pairs.ts'
import { SITE_NEEDS, Site } from '../harness/site.ts'

const siteTest = testRequiring(...SITE_NEEDS).serial

siteTest('a standby takes over with its volume without a quorum, and is adopted', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const { primary, standby } = await createJournal(site)

  await primary.cutPower()
  t.deepEqual(await readJournal(site, standby), [primary.name, standby.name])
  const running = await untilTakenOver(site, 'journal', standby)

  await primary.start()
  t.deepEqual((await untilAdopted(site, 'journal')).container, running)
  t.deepEqual(await readJournal(site, primary), [primary.name, standby.name])
})
