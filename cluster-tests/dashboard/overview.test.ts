/** The overview in Chromium, while nodes and the dashboard's own connection fail and recover. */
import ava from 'ava'
import { SKEIN, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import {
  DESKTOP,
  DashboardProcess,
  HOSTILE_TEXT,
  HOSTILE_TEXT_SHOWN,
  PHONE,
  TestBrowser,
  type Tab,
} from '../harness/browser.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const test = testRequiring('chromium', 'namespaces').serial
const resources = new AsyncDisposableStack()
ava.after.always(() => resources.disposeAsync())

let swarm: TestSwarm
let browser: TestBrowser
let server: DashboardProcess
let tab: Tab

/** `--hostname` is validated, but the kernel accepts any host name. */
const HOSTILE_HOST = {
  wrapper: [
    'unshare',
    '--uts',
    'sh',
    '-c',
    'printf %s "$0" >/proc/sys/kernel/hostname && exec "$@"',
    HOSTILE_TEXT,
  ],
  program: { command: [SKEIN], flags: ['--isolation', 'copy', '--hostname', ''] },
}

const manage = (...args: string[]) => skeinOk(swarm.node(0), ...args)
const health = (text: string | RegExp, { page } = tab) =>
  page.locator('.health').getByText(text).waitFor()
const failover = (text: RegExp, { page } = tab) =>
  page.getByRole('region', { name: 'Failovers' }).getByText(text).waitFor()
const runningOn = (node: string) => tab.page.locator(`[data-node="${node}"] [data-state="running"]`)

test('a node outside a swarm says so, and the page follows it into a new one', async (t) => {
  swarm = resources.use(new TestSwarm(2, 120, [{}, HOSTILE_HOST]))
  browser = resources.use(await TestBrowser.launch())
  await swarm.start()
  server = resources.use(await DashboardProcess.start(swarm.node(0)))
  tab = await browser.open(server.link)
  t.notRegex(tab.page.url(), /key=/)
  await health('n1 is not part of a swarm.')
  t.deepEqual(await tab.findings(), [])
  await swarm.form(1)
  await health('The swarm is healthy, with no services on 2 nodes.')
  await swarm.loadImage()
  await manage('service', 'create', '--detach', '--name', 'web', '--replicas', '2', IMAGE)
  await runningOn('n1').waitFor()
  await health('The swarm is healthy, with 1 service on 2 nodes.')
  t.deepEqual(await tab.findings(), [])
})

test('a link works only once', async (t) => {
  await using other = await browser.newTab()
  await other.page.goto(server.link)
  await other.page.getByRole('heading', { name: 'Sign in' }).waitFor()
  t.regex(await other.page.getByRole('alert').innerText(), /used|expired/)
  t.deepEqual(await other.findings(), [])
})

test('a problem is shown with its cause and fix, and hostile text stays text', async (t) => {
  const { page } = tab
  await manage(
    'service',
    'create',
    '--detach',
    '--name',
    'broken',
    '--restart-condition',
    'none',
    IMAGE,
    HOSTILE_TEXT,
  )
  await health('1 of 2 services needs attention.')
  const problem = page.getByRole('region', { name: 'Problems' }).getByRole('listitem')
  await problem.filter({ hasText: 'onerror=alert(1)' }).waitFor()
  t.regex(
    await problem.innerText(),
    /^Service broken has 0 of 1 replica running[^]*Cause[^]*Fix\s+skein /,
  )
  t.is(
    await page.getByRole('heading', { name: HOSTILE_TEXT_SHOWN }).innerText(),
    HOSTILE_TEXT_SHOWN,
  )
  t.is(await page.locator('img').count(), 0)
  t.false((await page.locator('body').innerText()).includes('\u202E'))
  t.deepEqual(await tab.findings(), [])

  await page.emulateMedia({ colorScheme: 'dark' })
  await page.setViewportSize(PHONE.viewport)
  await page.getByRole('button', { name: 'Menu' }).click()
  t.deepEqual(await tab.findings(), [], 'dark, on a phone')
  await page.setViewportSize(DESKTOP.viewport)
  await manage('service', 'rm', 'broken')
})

test('the overview works from the keyboard, and its URL restores the view', async (t) => {
  const { page } = tab
  await tab.goto('/')
  for (const key of ['Tab', 'Enter']) await page.keyboard.press(key)
  await health('The swarm is healthy')
  await page.keyboard.press('Tab')
  await page.keyboard.type('n1')
  for (const key of ['Tab', 'Enter']) await page.keyboard.press(key)
  await page.reload()
  await page.locator('.compact').getByText('1 running').waitFor()
  t.is(await page.locator('[data-node]').count(), 1)
  t.deepEqual(await tab.findings(), [])
  await tab.goto('/no/such/page')
  await page.getByRole('link', { name: 'Go to the overview' }).press('Enter')
  await health('The swarm is healthy')
})

test('when the manager freezes, its page and the worker’s keep their data and give its age', async (t) => {
  await using workerServer = await DashboardProcess.start(swarm.node(1))
  await using worker = await browser.open(workerServer.link)
  await health('The swarm is healthy, with 1 service on 2 nodes.', worker)
  swarm.node(0).signal('SIGSTOP')
  try {
    await worker.page
      .getByText(/has no contact with a leader\. This is the state as of \d+ (s|min) ago/)
      .waitFor()
    await tab.page
      .getByText(/Disconnected from n1\. This is the state as of \d+ (s|min) ago/)
      .waitFor()
    for (const each of [tab, worker]) {
      await health(/current state is unknown/, each)
      t.is(await each.page.locator('[data-task]').count(), 2)
      t.deepEqual(await each.findings(), [])
    }
  } finally {
    swarm.node(0).signal('SIGCONT')
  }
  for (const each of [tab, worker]) await health('The swarm is healthy', each)
})

test('when a node is killed, the problem appears and its task moves', async (t) => {
  // The freeze must not have moved the task already.
  t.is(await runningOn('n1').count(), 1, await manage('service', 'ps', 'web'))
  await swarm.cutPower(swarm.node(1))
  await health(/^1 of 2 nodes is down/)
  await tab.page.getByRole('link', { name: `Node ${HOSTILE_TEXT_SHOWN} is down` }).waitFor()
  await runningOn('n1').nth(1).waitFor()
  await failover(/was lost, so web\.\d moved to n1/)
  t.is(await tab.page.locator('[data-task]').count(), 2)
  t.deepEqual(await tab.findings(), [])
})

test('the page reconnects after its daemon is killed, and signing out ends the session', async (t) => {
  const { page } = tab
  await swarm.node(0).kill('SIGKILL')
  await page.getByText('Disconnected from n1.').waitFor()
  await swarm.node(0).start()
  await health(/^1 of 2 nodes is down/)
  await page.getByRole('button', { name: 'Sign out' }).click()
  await page.getByRole('heading', { name: 'Sign in' }).waitFor()
  await page.reload()
  await page.getByRole('heading', { name: 'Sign in' }).waitFor()
  t.deepEqual(await tab.findings(), [])
})

test('the takeover of a standby is shown as a failover (long)', async (t) => {
  await using site = new TestSwarm(3, 158)
  const run = (line: string) => skeinOk(site.node(0), ...line.split(' '))
  await site.start()
  await site.form(1)
  await site.loadImage()
  for (const node of ['n2', 'n3']) await run(`node update --label-add skein.site=a ${node}`)
  await run(
    `service create --name db --label skein.standby=on --constraint node.role==worker ${IMAGE}`,
  )
  const standby = (field: string) =>
    skeinOk(site.node(0), 'status', '--format', `{{(index .Standbys 0).${field}}}`)
  await until('the standby', async () => (await standby('State')) === 'ready')
  await using ownServer = await DashboardProcess.start(site.node(0))
  await using ownBrowser = await TestBrowser.launch()
  const own = await ownBrowser.open(ownServer.link)
  const primary = await standby('Primary')
  const [lost, survivor] = primary === 'n2' ? [1, 2] : [2, 1]
  await site.cutPower(site.node(lost))
  // Without a LAN, the standby cannot tell that the primary is gone.
  await skeinOk(site.node(survivor), 'task', 'take-over', 'db.1')
  await failover(new RegExp(`took over from ${primary}`), own)
  t.deepEqual(await own.findings(), [])
})
