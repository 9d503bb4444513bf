/** `skein ui` with several contexts, in Chromium. */
import { join } from 'node:path'
import { skeinOk } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { DashboardProcess, PHONE, Tab, TestBrowser } from '../harness/browser.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

testRequiring('chromium')('each tab stays with the swarm that it was opened for', async (t) => {
  await using swarm = new TestSwarm(2, 156)
  const [north, south] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  for (const daemon of swarm.daemons) {
    await skeinOk(daemon, 'swarm', 'init')
    await swarm.loadImage(daemon)
    await skeinOk(daemon, 'service', 'create', '-d', '--name', 'web', '--replicas', '0', IMAGE)
  }
  const west = { socket: join(swarm.directory, 'none') }
  await using server = await DashboardProcess.startFor({ north, south, west }, swarm.directory)
  await using browser = await TestBrowser.launch()
  const first = await browser.open(server.link)
  const { page } = first
  await page.getByRole('row', { name: /^south healthy/ }).waitFor()
  await page.getByRole('row', { name: /^west unreachable .* not running/ }).waitFor()
  t.deepEqual(await first.findings(), [])

  await page.getByRole('link', { name: 'west' }).click()
  await page.getByRole('alert').getByText('not running').waitFor()
  await page.getByRole('link', { name: 'All swarms' }).click()
  await page.getByRole('link', { name: 'north' }).click()
  await page.getByRole('link', { name: 'Services' }).click()
  await page.getByRole('link', { name: 'web' }).click()

  const second = new Tab(await page.context().newPage())
  await second.page.setViewportSize(PHONE.viewport)
  await second.goto(new URL('/contexts/south/services/web', server.link).href)
  await second.page.getByRole('banner').getByText('south').waitFor()
  t.deepEqual(await second.findings(), [])

  await page.getByRole('button', { name: 'Scale' }).click()
  const dialog = page.getByRole('dialog', { name: /^In north: / })
  await dialog.getByRole('spinbutton').fill('1')
  await dialog.getByText('skein --context north service scale web=1').waitFor()
  t.deepEqual(await first.findings(), [])
  await dialog.locator('[type=submit]').click()
  await dialog.waitFor({ state: 'detached' })
  const inspect = ['service', 'inspect', '--format', '{{.Spec.Mode.Replicated.Replicas}}', 'web']
  t.deepEqual([await skeinOk(north, ...inspect), await skeinOk(south, ...inspect)], ['1', '0'])
  t.deepEqual(
    [await page.title(), await second.page.title()],
    ['north: web · n1 · Skein', 'south: web · n2 · Skein'],
  )
})
