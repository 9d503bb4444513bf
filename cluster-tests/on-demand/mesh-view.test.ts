/** The dashboard's mesh and node views on slow, lossy and relayed links, and with an old node. */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import type { MeshReport, StorageReport } from '../../src/api/nodes/survey-json.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { DashboardProcess, TestBrowser } from '../harness/browser.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { earlierRelease } from '../harness/releases.ts'
import { SlowNetwork } from '../harness/slow-network.ts'
import { TestSwarm } from '../harness/swarm.ts'

const DELAY_MS = 20
const LOSS = 0.06
const TIMEOUT_MS = 120_000

async function meshReport({ socket }: Daemon): Promise<MeshReport> {
  return (await api(socket, 'GET', '/skein/mesh')) as MeshReport
}

testRequiring('namespaces', 'nftables', 'chromium').serial(
  'the views show a relay, the delay, the loss and a transfer',
  async (t) => {
    using hosts = new TestHosts('mview', '10.114.1', 3)
    using network = await SlowNetwork.create(hosts, { delayMs: DELAY_MS, loss: 0 })
    const rule = `ip saddr ${hosts.addresses[2]} drop`
    hosts.run(
      1,
      'nft',
      `table inet wall { chain in { type filter hook input priority 0; ${rule}; }; }`,
    )
    await using swarm = await HostSwarm.formed(hosts, 3, { managers: 1 })
    const manager = swarm.node(0)
    await using ui = await DashboardProcess.start(manager)
    await using browser = await TestBrowser.launch()
    await using tab = await browser.open(ui.link)
    const { page } = tab

    network.conditions = { delayMs: DELAY_MS, loss: LOSS }
    const output = join(swarm.directory, 'large.tar')
    await makeDemoImage({ output, tag: 'large:1', content: randomBytes(20_000_000) })
    await skeinOk(manager, 'image', 'load', '--input', output)
    await skeinOk(manager, 'service', 'create', '--detach', '--mode', 'global', 'large:1')
    await tab.goto('/nodes/n2')
    await page.getByText(/^[\d.]+[kM]B of [\d.]+MB from n\d/).waitFor()
    t.is(await page.getByRole('progressbar', { name: 'Transfer of large:1' }).count(), 1)
    t.deepEqual(await tab.findings(), [])

    await tab.goto('/mesh')
    await page.locator('.mesh-label', { hasText: 'via n1' }).waitFor()
    await page.locator('.mesh-label', { hasText: '% loss' }).first().waitFor()
    t.deepEqual(await tab.findings(), [])
    const { Links } = await until(
      'two direct links with 1,000 packets, and a relayed one',
      async () => {
        const report = await meshReport(manager)
        const busy = report.Links.filter(({ Loss }) => (Loss?.SentPackets ?? 0) >= 1_000)
        const isRelayed = report.Links.some(({ Via, DelayMs }) => Via && DelayMs)
        return busy.length === 2 && isRelayed && report
      },
      TIMEOUT_MS,
    )
    t.log(Links)
    for (const { Loss, DelayMs = 0 } of Links) {
      t.true(DelayMs >= (Loss === undefined ? 3 : 1.5) * DELAY_MS, `${DelayMs} ms`)
      const share = Loss === undefined ? LOSS : Loss.RepeatedPackets / Loss.SentPackets
      t.true(share > LOSS / 3 && share < LOSS * 3, `${share}`)
    }
  },
)

const program = earlierRelease('0.2.0')

testUnless('need' in program ? program : undefined).serial(
  'a node on release 0.2.0 is named in the warnings, and its link is still shown',
  async (t) => {
    if ('need' in program) return
    await using swarm = new TestSwarm(2, 115, [{ program }])
    await swarm.start()
    await swarm.form(2)
    const { Links, Warnings } = await meshReport(swarm.node(1))
    t.like(Links, [{ Way: 'direct' }])
    t.regex(Warnings.join(), /^node n1 .* runs a release that cannot report its links$/)
    const storage = (await api(
      swarm.node(1).socket,
      'GET',
      '/skein/nodes/n1/storage',
    )) as StorageReport
    t.is(storage.Storage, undefined)
    t.regex(storage.Warnings.join(), /cannot report its storage$/)
  },
)
