/** The overview and the list of nodes in Chromium, with the records of 100 sites of three nodes. */
import { startFixture, type LocalSwarm } from '../../src/api/testing/fixture.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SILENT_MESSAGE } from '../../src/store/tables/nodes.ts'
import { nodeDraft } from '../../src/store/testing/fixtures.ts'
import type { Action } from '../../src/store/transactions/transaction.ts'
import { DashboardProcess, HOSTILE_TEXT, PHONE, TestBrowser } from '../harness/browser.ts'

/** Lists the words in the table that span several lines. */
const BROKEN_WORDS = `[...document.querySelectorAll('td *')]
  .flatMap((element) => [...element.childNodes].filter((node) => node instanceof Text))
  .flatMap((node) => [...node.data.matchAll(/\\S+/g)].filter(({ 0: word, index }) => {
    const range = new Range()
    range.setStart(node, index)
    range.setEnd(node, index + word.length)
    return new Set([...range.getClientRects()].map(({ top }) => top)).size > 1
  }).map(([word]) => word))`

/** The site shop-70 is offline, and the last site has a hostile name and one node down. */
async function addSites(swarm: LocalSwarm): Promise<void> {
  await swarm.init({
    listenAddress: '',
    advertiseAddress: '',
    forceNewCluster: false,
    availability: 'active',
    addressPools: [],
    subnetSize: 24,
  })
  for (let number = 1; number <= 100; number += 1) {
    const Labels = { 'skein.site': number === 100 ? HOSTILE_TEXT.repeat(9) : `shop-${number}` }
    const actions = [1, 2, 3].map((index): Action => {
      const isDown = number === 70 || (number === 100 && index === 1)
      const object = nodeDraft(`${number}-${index}`, {
        spec: { Role: 'worker', Availability: 'active', Labels },
        status: isDown
          ? { state: 'down', message: SILENT_MESSAGE }
          : { state: 'ready', message: '' },
      })
      return { type: 'create', table: 'nodes', object }
    })
    await swarm.proposer.propose(actions)
  }
}

testRequiring('chromium')('100 sites are grouped, with the worst first', async (t) => {
  await using resources = new AsyncDisposableStack()
  const fixture = resources.adopt(await startFixture(), (started) => started.close())
  await addSites(fixture.swarm)
  const { link } = resources.use(await DashboardProcess.start({ socket: fixture.socketPath }))
  const tab = await resources.use(await TestBrowser.launch()).open(link, PHONE)
  const { page } = tab
  const sites = page.locator('[data-site]')
  t.regex(await sites.first().innerText(), /^shop-70\s+offline\s+0 of 3 ready/)
  t.regex(await sites.nth(1).innerText(), /^<img src=x .*…\s+degraded\s+2 of 3 ready/)
  t.is(await sites.count(), 12)
  t.deepEqual(await tab.findings(), [])
  await page.getByRole('button', { name: 'Show all sites' }).press('Enter')
  await sites.nth(100).waitFor()

  await page.getByRole('link', { name: 'Site shop-70 is offline' }).press('Enter')
  const table = page.getByRole('table', { name: 'Nodes' })
  t.is(await table.getByRole('link').first().innerText(), 'host-70-1')
  t.is(await table.getByRole('link').count(), 3)
  await page.getByRole('combobox', { name: 'Site' }).press('ArrowDown')
  await table.getByRole('rowheader', { name: /degraded 2 of 3 ready/ }).waitFor()
  t.deepEqual(await tab.findings(), [])

  await page.setViewportSize({ width: 900, height: 800 })
  await tab.goto('/nodes?site=shop-70')
  t.deepEqual(await page.evaluate(BROKEN_WORDS), [])
  t.deepEqual(await tab.findings(), [])
})
