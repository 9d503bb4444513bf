/** The longer tests are `standbys`, `postgres-site` and `postgres-takeovers` in `on-demand/`. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import {
  containersDuring,
  createJournal,
  readJournal,
  untilAdopted,
  untilTakenOver,
} from '../harness/pairs.ts'
import { SITE_NEEDS, Site } from '../harness/site.ts'

const siteTest = testRequiring(...SITE_NEEDS).serial

/** Enough requests to show which of two branches the clients use. */
const REQUESTS = 200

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

siteTest('a killed daemon causes no takeover while its container serves', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const { primary, container } = await createJournal(site)

  t.deepEqual(await containersDuring(site, 'journal', () => primary.killDaemon()), [container])

  await primary.start()
  t.deepEqual((await untilAdopted(site, 'journal')).container, container)
  t.deepEqual(await readJournal(site, primary), [primary.name])
})

siteTest(
  'a standby that took over behind a cut-off switch loses to the used primary',
  async (t) => {
    await using site = await Site.formed({ size: 2, role: 'manager' })
    const { primary, standby, container } = await createJournal(site)

    site.lan.split(standby.index)
    for (let count = 0; count < REQUESTS; count += 1) await readJournal(site, primary)
    await untilTakenOver(site, 'journal', standby)

    site.lan.merge(standby.index)
    t.deepEqual((await untilAdopted(site, 'journal')).container, container)
    t.deepEqual(await readJournal(site, standby), [primary.name])
    await site.untilOutput(/journal-kept-/, 'status')
  },
)
