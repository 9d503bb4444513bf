/** A small real root file system for tests: static busybox and its applets. */
import { execFileSync } from 'node:child_process'
import { chmod, copyFile, mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Images, ReadyImage } from '../../image/interfaces.ts'
import { SwarmError } from '../../base/errors.ts'

const BUSYBOX = '/bin/busybox'

/** Creates the root file system in `directory`. Requires `busybox`. */
export async function makeRootfs(directory: string): Promise<void> {
  for (const name of ['bin', 'dev', 'etc', 'proc', 'sys', 'tmp', 'root', 'var']) {
    await mkdir(join(directory, name), { recursive: true })
  }
  await copyFile(BUSYBOX, join(directory, 'bin/busybox'))
  await chmod(join(directory, 'bin/busybox'), 0o755)
  const applets = execFileSync(BUSYBOX, ['--list'], { encoding: 'utf8' }).trim().split('\n')
  for (const applet of applets) {
    if (applet !== 'busybox') await symlink('busybox', join(directory, 'bin', applet))
  }
  await chmod(join(directory, 'tmp'), 0o1777)
  // An absolute symlink, like `/var/run -> /run` in many images.
  await symlink('/etc', join(directory, 'link'))
  await writeFile(
    join(directory, 'etc/passwd'),
    'root:x:0:0:root:/root:/bin/sh\nweb:x:1000:1001:web:/home/web:/bin/sh\n',
  )
  await writeFile(join(directory, 'etc/group'), 'root:x:0:\nweb:x:1001:\nextra:x:1005:web\n')
}

/** Builds an image whose only layer is `rootfs`. */
export function buildTestImage(
  rootfs: string,
  config: Partial<ReadyImage['config']> = {},
): ReadyImage {
  return {
    digest: `sha256:${'0'.repeat(64)}`,
    layerDirectories: [rootfs],
    config: {
      entrypoint: [],
      command: ['sh'],
      env: ['PATH=/bin', 'FROM_IMAGE=yes'],
      workingDirectory: '/',
      user: '',
      labels: {},
      volumes: [],
      exposedPorts: [],
      ...config,
    },
  }
}

function throwUnexpectedCall(): never {
  throw new SwarmError(
    'UNIMPLEMENTED',
    'test images: the agent is not expected to call this method',
  )
}

/** Creates an image store that contains only `image`, under the name `busybox:1`. */
export function singleImageStore(image: ReadyImage): Images {
  return {
    ensure: (reference) =>
      reference === 'busybox:1'
        ? Promise.resolve(image)
        : Promise.reject(new SwarmError('NOT_FOUND', `No such image: ${reference}`)),
    find: throwUnexpectedCall,
    resolve: throwUnexpectedCall,
    signatures: throwUnexpectedCall,
    volumes: throwUnexpectedCall,
    whyUnobtainable: throwUnexpectedCall,
    list: throwUnexpectedCall,
    load: throwUnexpectedCall,
    remove: throwUnexpectedCall,
  }
}
