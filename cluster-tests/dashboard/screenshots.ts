/** Takes the screenshots for the guide and the README, from a swarm of real daemons. */
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import { HELP, parseCommandLine } from '../../scripts/usage.ts'
import { DashboardProcess, PHONE, TestBrowser, type Tab } from '../harness/browser.ts'
import { addStuckService, createDemoSwarm, createOtherShops } from './demo-swarm.ts'
import { haveIncidents, populate } from './demo-swarm.ts'

const USAGE = `Usage: npm run screenshots [-- --output DIRECTORY]

Start seven daemons, deploy a demo stack and take the screenshots. This takes about five minutes,
and requires root, Chromium, restic and pngquant. The exit status is 1 if axe finds a problem on any
of the pages.

  --output    Directory for the PNG files (default: docs/images)
  -h, --help  Show this help
`

const SCREEN = { width: 1280, height: 800 }
/** A shorter picture would cut the sidebar off. */
const SIDEBAR_HEIGHT = 680

/** The charts are captured once they cover this many minutes. */
const CHART_MINUTES = 3

const { output } = parseCommandLine(USAGE, {
  options: { output: { type: 'string', default: join(ROOT, 'docs/images') }, help: HELP },
}).values

/** Saves the page down to the end of `lastPart`, or as much as fits on the screen. */
async function capture(tab: Tab, name: string, lastPart?: string, margin = 14): Promise<void> {
  const { page } = tab
  const screen = page.viewportSize() ?? SCREEN
  const box = lastPart === undefined ? null : await page.locator(lastPart).last().boundingBox()
  const bottom = box && box.y + box.height + (await page.evaluate<number>('scrollY'))
  if (bottom !== null)
    await page.setViewportSize({
      ...screen,
      height: Math.max(SIDEBAR_HEIGHT, Math.ceil(bottom + margin)),
    })
  const path = join(output, `dashboard-${name}.png`)
  await page.screenshot({ path, animations: 'disabled' })
  execFileSync('pngquant', ['--force', '--strip', '--nofs', '--output', path, path])
  await page.setViewportSize(screen)
  const findings = await tab.findings()
  process.stdout.write([path, ...findings, ''].join('\n'))
  if (findings.length > 0) process.exitCode = 1
}

async function captureWorkloads(tab: Tab): Promise<void> {
  const { page } = tab
  await tab.goto('/services/shop_web')
  await page
    .getByText(`last ${CHART_MINUTES} min`)
    .waitFor({ timeout: (CHART_MINUTES + 2) * 60_000 })
  await capture(tab, 'service', '.card')

  await page.getByRole('link', { name: 'shop_web.1' }).click()
  await page.getByRole('link', { name: 'Shell' }).click()
  await page.emulateMedia({ colorScheme: 'dark' })
  await page.getByRole('button', { name: 'Open shell' }).click()
  await page.locator('.xterm-rows').getByText('#').waitFor()
  await page.keyboard.type('cat /web.conf; ls -l /\n')
  await page
    .locator('.xterm-rows')
    .getByText(/-r--r--r--.*web\.conf/)
    .waitFor()
  await capture(tab, 'shell', '.card')
  await page.emulateMedia({ colorScheme: 'light' })

  await tab.goto('/stacks/_deploy?name=shop')
  const file = page.getByLabel('Stack file', { exact: true })
  await file.fill((await file.inputValue()).replace('replicas: 2', 'replicas: 3'))
  await file.evaluate((area) => area.scrollTo(0, 0))
  await page.getByRole('button', { name: 'Dry run' }).click()
  await page.getByLabel('Changes', { exact: true }).waitFor()
  await capture(tab, 'stack', '.card >> nth=0')
}

async function captureSettings(tab: Tab): Promise<void> {
  const { page } = tab
  await tab.goto('/services/shop_db?tab=definition')
  await page.getByRole('table', { name: 'Labels' }).waitFor()
  await capture(tab, 'definition', '.card')

  await tab.goto('/services/shop_report')
  await page.getByRole('table', { name: 'Runs' }).waitFor()
  await capture(tab, 'job', '.card >> nth=1')

  await tab.goto('/stacks/shop')
  await page.getByRole('button', { name: 'Remove' }).click()
  await page.getByRole('list', { name: 'Kept' }).waitFor()
  await capture(tab, 'removal')
}

async function captureNodes(tab: Tab): Promise<void> {
  const { page } = tab
  await tab.goto('/mesh')
  await page.getByRole('table').getByText(' ms').first().waitFor()
  await capture(tab, 'mesh', '.card >> nth=0')

  await tab.goto('/nodes')
  await page.getByText('Usage was measured').waitFor()
  await capture(tab, 'nodes', '.row.muted')

  await tab.goto('/nodes/storeroom')
  await page.getByText('Disk space').waitFor()
  await page.getByText('measured just now').first().waitFor()
  await page.getByRole('button', { name: 'Drain' }).click()
  await capture(tab, 'node')
}

async function captureProblems(tab: Tab): Promise<void> {
  const { page } = tab
  await tab.goto('/services/printer?tab=explain')
  await page.getByText('would help', { exact: false }).nth(1).waitFor()
  await capture(tab, 'explain', '.card')

  await tab.goto('/')
  await page.getByText('1 of 5 nodes is down and 1 of 7 services needs attention.').waitFor()
  await page.locator('.tile.busy').first().waitFor({ state: 'detached' })
  await capture(tab, 'overview', '.card:has([data-node])')

  await tab.goto('/volumes?size=1')
  await page.getByRole('table').waitFor()
  await capture(tab, 'volumes', '.card')

  await tab.goto('/timeline?range=15m')
  await page.getByRole('table').waitFor()
  await capture(tab, 'timeline', 'tbody tr >> nth=4', 0)

  await tab.goto('/')
  await page.emulateMedia({ colorScheme: 'dark' })
  await page.setViewportSize(PHONE.viewport)
  await capture(tab, 'phone')
}

mkdirSync(output, { recursive: true })
await using resources = new AsyncDisposableStack()
const swarm = createDemoSwarm(resources)
await populate(swarm)
await using server = await DashboardProcess.start(swarm.node(0))
await using browser = await TestBrowser.launch()
const tab = await browser.open(server.link, { viewport: SCREEN, reducedMotion: 'reduce' })
await haveIncidents(swarm, async (text) => {
  await tab.page.getByText(text).waitFor()
})
await captureWorkloads(tab)
await captureSettings(tab)
await captureNodes(tab)
await swarm.cutPower(swarm.node(3))
await addStuckService(swarm)
await captureProblems(tab)

const shops = { harbour: swarm.node(0), ...(await createOtherShops(resources)) }
await using listServer = await DashboardProcess.startFor(shops, swarm.directory)
const list = await browser.open(listServer.link, { viewport: { ...SCREEN, height: 540 } })
await list.page.getByText('Last checked').waitFor()
await capture(list, 'swarms')
