/** The images of the Compose projects in `testdata/apps/`, made once from Debian's packages. */
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'

const PACKAGES = [
  ...['busybox', 'cron', 'dnsmasq-base', 'mosquitto', 'mosquitto-clients'],
  ...['prometheus-node-exporter', 'rsyslog'],
]
const CACHE = process.env['SKEIN_CONTAINER_PLACE'] ?? '/var/tmp/skein-container'
const ARCHIVE = join(CACHE, 'apps.tar')

export const canMakeAppImages = (): boolean =>
  existsSync(ARCHIVE) || existsSync('/usr/sbin/debootstrap')

/** Returns the path of the images' archive. The first call needs Debian's mirror. */
export function appImages(): string {
  const make = join(ROOT, 'examples/debian-images/make.sh')
  if (!existsSync(ARCHIVE)) execFileSync(make, [ARCHIVE, ...PACKAGES], { stdio: 'pipe' })
  return ARCHIVE
}
