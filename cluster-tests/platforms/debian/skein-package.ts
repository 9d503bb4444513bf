/** Builds this checkout's Debian package, its executable and the demo image for guests. */
import { execFile } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { ROOT } from '../../../scripts/daemon-process.ts'

/**
 * Contains the executable `skein`, which carries programs, `skein.deb`, the contents of that in
 * `package/`, and `hello.tar` with the image `hello:1`.
 */
export const BUILD_FOLDER = join(ROOT, 'build/platforms')

/** The package is not compressed, because a guest is slow to decompress it. */
const BUILD = `
  if [ -e "$0/built" ] && [ -z "$(find src native scripts package.json -newer "$0/built" \\
    -type f ! -name '*.test.ts' -print -quit)" ]; then exit; fi
  rm -rf "$0" && mkdir "$0" && touch "$0/started"
  built=$(npm run -s executable -- --debian)
  cp "$(echo "$built" | head -n 1)" "$0/skein"
  dpkg-deb --raw-extract "$(echo "$built" | tail -n 1)" "$0/package"
  dpkg-deb -Znone --build "$0/package" "$0/skein.deb"
  node_modules/.bin/node scripts/make-image.ts "$0/hello.tar" hello:1
  mv "$0/started" "$0/built"`

/** Does nothing if no source file has changed since the last build. */
export async function buildPackage(): Promise<void> {
  await mkdir(dirname(BUILD_FOLDER), { recursive: true })
  const locked = [`${BUILD_FOLDER}.lock`, 'sh', '-ec', BUILD, BUILD_FOLDER]
  await promisify(execFile)('flock', locked, { cwd: ROOT })
}
