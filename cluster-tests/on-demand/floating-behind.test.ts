/** A worker misses an update, and then holds the floating address at a site without an uplink. */
import { skein, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { AT_SITE, FLOATING_ADDRESS, SITE_NEEDS, Site } from '../harness/site.ts'
import { IMAGE } from '../harness/swarm.ts'

const siteTest = testRequiring(...SITE_NEEDS, 'keepalived')

siteTest('a node that has missed an update gives up the address, and says why', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  const [stale, current] = [site.machine('n1'), site.machine('n2')]
  const serve = 'mkdir -p /dev/www; echo $VERSION >/dev/www/index.html; httpd -f -h /dev/www'
  const flags = ['--name=web', '--mode=global', '-p=mode=host,published=8080,target=80', ...AT_SITE]
  const quick = ['--no-healthcheck', '--stop-grace-period=0s', '--restart-delay=1s']
  await site.ok('service', 'create', ...flags, ...quick, '-e=VERSION=1', IMAGE, 'sh', '-c', serve)
  await site.shareAddress()
  const untilVersion = (version: string): Promise<boolean> =>
    until(`version ${version}`, async () => (await site.get(FLOATING_ADDRESS, 8080)) === version)
  const status = async (): Promise<string> => (await skein(stale.daemon, 'status')).stdout

  await stale.cutPower()
  await site.ok('service', 'update', '-d', '--env-add=VERSION=2', '--update-parallelism=0', 'web')
  await untilVersion('2')
  site.setUplink('down')
  await current.cutPower()
  await stale.start()
  await untilVersion('1')
  await current.start()
  await untilVersion('2')
  t.is(await site.holderOf(FLOATING_ADDRESS), current)
  await until('the report', async () => (await status()).includes('is behind n2'))
  t.log(await status())

  site.setUplink('up')
  await until('the report to end', async () => !(await status()).includes('is behind'))
})
