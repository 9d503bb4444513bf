import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { testRequiring } from '../base/testing/needs.ts'

/** Behaves like nft 1.0.9, which refuses to read a script from a socket. */
const STRICT_NFT = `#!/bin/sh
[ "$1" = -f ] && [ -S /dev/stdin ] && { echo 'Error: Not a regular file' >&2; exit 1; }
exec /usr/sbin/nft "$@"
`

const PROGRAM = `
import { readNft, runNft } from ${JSON.stringify(import.meta.resolve('./run-nft.ts'))}
await runNft('add table ip a\\ndelete table ip a\\ntable ip a {\\n  chain sk_b {\\n  }\\n}\\n')
process.stdout.write(await readNft(['list', 'chains']))`

for (const flag of ['--addons', '--no-addons']) {
  testRequiring('namespaces', 'nftables')(`nft 1.0.9 accepts our scripts with ${flag}`, (t) => {
    const tools = mkdtempSync(join(tmpdir(), 'skein-strict-nft-'))
    t.teardown(() => rmSync(tools, { recursive: true }))
    writeFileSync(join(tools, 'nft'), STRICT_NFT, { mode: 0o755 })
    const script = `mount --bind ${tools} /usr/local/sbin && exec "$@"`
    const node = [process.execPath, flag, '--input-type=module', '--eval', PROGRAM]
    const args = ['--mount', '--net', 'sh', '-c', script, 'sh', ...node]
    t.regex(execFileSync('unshare', args, { encoding: 'utf8' }), /chain sk_b/)
  })
}
