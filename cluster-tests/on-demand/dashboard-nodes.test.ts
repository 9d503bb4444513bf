/** The node, mesh and image views in Chromium, on a manager with two workers. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { Locator } from 'playwright-core'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { DashboardProcess, HOSTILE_TEXT, HOSTILE_TEXT_SHOWN } from '../harness/browser.ts'
import { DESKTOP, PHONE, TestBrowser } from '../harness/browser.ts'
import type { Tab } from '../harness/browser.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const missing = firstMissing('chromium')
const browserTest = testUnless(missing).serial

const resources = new AsyncDisposableStack()
let swarm: TestSwarm
let browser: TestBrowser
let tab: Tab

test.before(async () => {
  if (missing !== undefined) return
  swarm = resources.use(new TestSwarm(3, 114))
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const service = ['--name', 'web', '--replicas', '3', '--env', 'PASSWORD=hunter2', IMAGE]
  await skeinOk(swarm.node(0), 'service', 'create', '--detach', ...service)
  // Chromium aborts its requests when the host's addresses change, as they do for a first task.
  await swarm.untilRunning(swarm.node(0), 3)
  browser = resources.use(await TestBrowser.launch())
  tab = await browser.open(resources.use(await DashboardProcess.start(swarm.node(0))).link)
})

test.after.always(() => resources.disposeAsync())

function inspect(node: string, format: string): Promise<string> {
  return skeinOk(swarm.node(0), 'node', 'inspect', '--format', format, node)
}

function row(table: string, text: string | RegExp): Locator {
  return tab.page.getByRole('table', { name: table }).getByRole('row').filter({ hasText: text })
}

async function openDialog(button: string): Promise<Locator> {
  await tab.page.getByRole('button', { name: button, exact: true }).click()
  return tab.page.getByRole('dialog')
}

/** Checks the open dialog's text and accessibility, and submits it. */
async function confirm(t: ExecutionContext, ...texts: readonly RegExp[]): Promise<void> {
  const dialog = tab.page.getByRole('dialog')
  for (const text of texts) t.regex(await dialog.innerText(), text)
  t.deepEqual(await tab.findings(), [])
  await dialog.locator('[type=submit]').click()
  await dialog.waitFor({ state: 'detached' })
}

browserTest('the list leads to a node with its tasks, disk and images', async (t) => {
  await tab.goto('/nodes')
  t.regex(await row('Nodes', 'n1').innerText(), /ready\s+leader/)
  await tab.page.getByRole('progressbar', { name: 'Disk use of n3' }).waitFor()
  t.regex(await row('Nodes', 'n3').innerText(), /\d% of \d+ CPUs?\s+\d+% of .*iB\s+\d+% of .*B/)
  t.deepEqual(await tab.findings(), [])
  await row('Nodes', 'n2').getByRole('link').click()
  await row('Images', IMAGE).waitFor()
  t.regex(await row('Tasks', 'web.').innerText(), /running/)
  const disk = tab.page.getByRole('progressbar', { name: 'Disk space used' })
  t.true(Number(await disk.getAttribute('value')) > 0)
  t.deepEqual(await tab.findings(), [])
})

browserTest('the table of images names their services and nodes', async (t) => {
  await tab.goto('/images')
  t.regex(await row('Images', IMAGE).innerText(), /\dMB\s+web\s+n1, n2, n3/)
  t.deepEqual(await tab.findings(), [])
})

browserTest('a label with hostile text is stored exactly and shown as text', async (t) => {
  await tab.goto('/nodes/n2')
  const dialog = await openDialog('Add label')
  await dialog.getByLabel('Key').fill('a=b')
  t.true(await dialog.locator('[type=submit]').isDisabled())
  await dialog.getByLabel('Key').fill('<b>note')
  await dialog.getByLabel('Value').fill(HOSTILE_TEXT)
  await confirm(t, /skein node update --label-add '<b>note=/)
  await tab.page.getByText(`<b>note=${HOSTILE_TEXT_SHOWN}`).waitFor()
  t.deepEqual(JSON.parse(await inspect('n2', '{{json .Spec.Labels}}')), { '<b>note': HOSTILE_TEXT })

  await openDialog('Remove label <b>note')
  await confirm(t, /--label-rm '<b>note' n2/)
  await tab.page.getByText('This node has no labels').waitFor()
})

browserTest('the mesh shows metered links, and the keyboard selects a node', async (t) => {
  await skeinOk(swarm.node(0), 'node', 'update', '--label-add', 'skein.link=metered', 'n3')
  await tab.goto('/mesh')
  const { page } = tab
  await page.getByText('3 nodes, 3 links: 3 direct; 2 metered').waitFor()
  t.regex(await row('Links', /n2.*n3/).innerText(), /direct\s+metered\s+[<\d.]+ ms/)
  t.is(await page.locator('.mesh-graph .mesh-link.metered').count(), 2)
  t.deepEqual(await tab.findings(), [])

  await page.getByRole('button', { name: 'n1, leader' }).press('ArrowRight')
  await page.getByRole('button', { name: 'n2, worker', pressed: true }).waitFor()
  t.is(new URL(page.url()).searchParams.get('node'), await inspect('n2', '{{.ID}}'))
  t.is(await page.locator('.mesh-link.dimmed').count(), 1)
  t.is(await row('Links', 'direct').count(), 2)
  await page.keyboard.press('Escape')
  await row('Links', /n1.*n3/)
    .getByRole('link', { name: 'n3' })
    .click()
  await page.getByRole('button', { name: 'Show charts' }).click()
  await page.getByText('The link to this node is metered').waitFor({ state: 'detached' })
  await page.getByRole('banner').getByRole('link', { name: 'Nodes' }).click()
  await page.getByRole('progressbar', { name: 'CPU use of n2' }).waitFor()
  t.is(await row('Nodes', 'n3').getByRole('progressbar').count(), 0)
  await page.getByRole('button', { name: 'Also measure over metered links' }).click()
  await page.getByRole('progressbar', { name: 'CPU use of n3' }).waitFor()
  await skeinOk(swarm.node(0), 'node', 'update', '--label-rm', 'skein.link', 'n3')
})

browserTest('a worker shows its own links and disk, on a phone and read-only', async (t) => {
  await using ui = await DashboardProcess.start(swarm.node(1), '--read-only')
  await using phone = await browser.open(ui.link, { ...PHONE, colorScheme: 'dark' })
  const { page } = phone
  await phone.goto('/mesh?node=n2')
  await page.getByText(/Only this node’s links are shown.*n1/).waitFor()
  t.is(await page.locator('.mesh-graph .mesh-link').count(), 2)
  t.deepEqual(await phone.findings(), [])
  await phone.goto('/nodes/n2')
  await page.getByRole('progressbar', { name: 'Disk space used' }).waitFor()
  t.is(await page.getByRole('button', { name: /Drain|Revoke|Add label/ }).count(), 0)
  t.deepEqual(await phone.findings(), [])
  await phone.goto('/nodes/n3')
  await page.getByText('Another node’s disk can only be shown on a manager').waitFor()
})

browserTest('a node is paused, drained and activated', async (t) => {
  await tab.goto('/nodes/n2')
  await openDialog('Pause')
  await confirm(t, /--availability pause n2/)
  await tab.page.getByText('Node n2 is paused').waitFor()
  await openDialog('Drain')
  await confirm(t, /1 task will move/, /--availability drain n2/)
  await tab.page.getByText('No tasks are running on this node').waitFor()
  await swarm.untilRunning(swarm.node(0), 3)
  await openDialog('Activate')
  await confirm(t, /--availability active n2/)
  t.is(await inspect('n2', '{{.Spec.Availability}}'), 'active')
})

browserTest('a node is promoted and demoted, but the only manager is not', async (t) => {
  await tab.goto('/nodes/n2')
  await openDialog('Promote')
  await confirm(t, /2 managers, with a quorum of 2/, /skein node promote n2/)
  t.is(await inspect('n2', '{{.Spec.Role}}'), 'manager')
  await openDialog('Demote')
  await confirm(t, /1 manager, with a quorum of 1/, /skein node demote n2/)
  t.is(await inspect('n2', '{{.Spec.Role}}'), 'worker')

  await tab.goto('/nodes/n1')
  const dialog = await openDialog('Demote')
  await dialog.getByText('No other manager is up').waitFor()
  t.true(await dialog.locator('[type=submit]').isDisabled())
})

browserTest('a killed node is down in the mesh, and its page says what to do', async (t) => {
  await tab.goto('/mesh')
  const { page } = tab
  await swarm.cutPower(swarm.node(2))
  await page.getByRole('button', { name: 'n3, worker, down' }).waitFor()
  await page.getByText('node n3 is not included: it is down').waitFor()
  t.is(await row('Links', 'missing').count(), 2)
  t.deepEqual(await tab.findings(), [])
  await tab.goto('/nodes/n3')
  t.regex(
    await page.getByRole('region', { name: 'Problems' }).innerText(),
    /n3 is down[^]*start the node/,
  )
  t.deepEqual(await tab.findings(), [])
})

browserTest('the timeline draws the outage, and names the node that did not answer', async (t) => {
  const { page } = tab
  await until('the outage is recorded', async () =>
    /node-down/.test(JSON.stringify(await api(swarm.node(0).socket, 'GET', '/skein/timeline'))),
  )
  await tab.goto('/timeline')
  await page.getByRole('button', { name: '15m' }).click()
  await page.getByText('skein timeline --since 15m').waitFor()
  await page.getByText('The entries of n3 are missing').waitFor()
  const lane = page
    .getByRole('list', { name: 'Lanes' })
    .getByRole('listitem')
    .filter({ has: page.getByRole('link', { name: 'n3' }) })
  t.is(await lane.locator('rect.bad').count(), 1)
  t.regex(
    await row('Entries', /problem began\s*n3/)
      .first()
      .innerText(),
    /not ended/,
  )
  t.is(await row('Entries', /service created\s*web/).count(), 1)
  t.deepEqual(await tab.findings(), [])
  await page.emulateMedia({ colorScheme: 'dark' })
  await page.setViewportSize(PHONE.viewport)
  t.deepEqual(await tab.findings(), [])
  await page.setViewportSize(DESKTOP.viewport)
  await tab.goto('/nodes/n3')
})

browserTest('revoking needs the name, and the notes outlive the node', async (t) => {
  const dialog = await openDialog('Revoke')
  await dialog.getByRole('textbox').fill('n2')
  t.true(await dialog.locator('[type=submit]').isDisabled())
  await dialog.getByRole('textbox').fill('n3')
  await confirm(t, /skein node revoke n3/)
  await tab.page.getByText('The swarm has no node n3').waitFor()
  await tab.page.getByText('web: PASSWORD').waitFor()
  t.is((await swarm.nodes(swarm.node(0))).length, 2)
  t.false((await tab.received()).includes('hunter2'))
  t.deepEqual(await tab.findings(), [])
})
