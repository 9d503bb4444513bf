/**
 * Downloads and unpacks packages of Debian's stable release. apt resolves their dependencies and
 * verifies their signatures, with a private state, so this works for any user and installs nothing.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, globSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const SUITE = 'trixie'
const PREVIOUS_SUITE = 'bookworm'

/**
 * These come from the previous release. Its nft crashes on the rules that version 1.1.3 writes,
 * whereas newer versions read older rules, so a node keeps working if its host gets an nft later.
 * keepalived 2.3 does not start without a file that its package puts into /etc.
 */
const OLDER_PACKAGES = ['nftables', 'libnftables1', 'keepalived']

const PREFERENCES = `Package: ${OLDER_PACKAGES.join(' ')}
Pin: release n=${PREVIOUS_SUITE}*
Pin-Priority: 990

Package: *
Pin: release n=${PREVIOUS_SUITE}*
Pin-Priority: -1
`

const KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg'

export interface DebianPackage {
  readonly name: string
  readonly version: string
  readonly suite: string
  /** The source packages, as `NAME=VERSION`. Any after the first are linked in statically. */
  readonly sources: readonly string[]
  /** The directory with its files. */
  readonly root: string
}

/** Returns why this machine cannot download Debian's packages. */
export function downloadObstacle(): string | undefined {
  if (!existsSync('/usr/bin/apt-get')) return 'this machine has no apt'
  return existsSync(KEYRING) ? undefined : 'the package debian-archive-keyring is not installed'
}

/** Unpacks these packages and all their dependencies below `directory`. @throws if apt fails */
export function fetchPackages(
  names: readonly string[],
  { architecture, directory }: { readonly architecture: string; readonly directory: string },
): DebianPackage[] {
  for (const name of ['lists', 'archives']) {
    mkdirSync(join(directory, name, 'partial'), { recursive: true })
  }
  const [main, security] = [mirror('Debian'), mirror('Debian-Security')]
  const sources = [SUITE, PREVIOUS_SUITE]
    .flatMap((suite) => [`${main} ${suite}`, `${security} ${suite}-security`])
    .map((source) => `deb [signed-by=${KEYRING}] ${source} main\n`)
  writeFileSync(join(directory, 'sources.list'), sources.join(''))
  writeFileSync(join(directory, 'preferences'), PREFERENCES)
  writeFileSync(join(directory, 'status'), '')
  const options = Object.entries({
    'Dir::Etc::SourceList': join(directory, 'sources.list'),
    'Dir::Etc::SourceParts': '/dev/null',
    'Dir::Etc::Preferences': join(directory, 'preferences'),
    'Dir::Etc::PreferencesParts': '/dev/null',
    'Dir::State': directory,
    'Dir::State::status': join(directory, 'status'),
    'Dir::Cache': directory,
    'APT::Architecture': architecture,
    'APT::Architectures': architecture,
    'APT::Default-Release': '',
    'APT::Sandbox::User': 'root',
    'APT::Update::Error-Mode': 'any',
  }).flatMap((entry) => ['-o', entry.join('=')])
  run('apt-get', ...options, '-qq', 'update')
  const download = ['install', '--download-only', '--no-install-recommends', ...names]
  run('apt-get', ...options, '-qq', ...download)
  return globSync(join(directory, 'archives/*.deb'))
    .toSorted()
    .map((path) => unpack(path, directory))
}

/** Prefers the mirror that this machine is set up to use. */
function mirror(label: string): string {
  const known = run('apt-get', 'indextargets', '--format', '$(REPO_URI)', `Label: ${label}`)
  return known.split('\n')[0] || `http://deb.debian.org/${label.toLowerCase()}`
}

function unpack(path: string, directory: string): DebianPackage {
  const format =
    '${Package}\n${Version}\n${source:Package} (= ${source:Version}), ${Built-Using}, ${Static-Built-Using}'
  const fields = run('dpkg-deb', '--show', `--showformat=${format}`, path)
  const [name = '', version = '', origins = ''] = fields.split('\n')
  const sources = Array.from(origins.matchAll(/([\w.+-]+) \(= (\S+)\)/g), (match) =>
    match.slice(1).join('='),
  )
  const root = join(directory, 'packages', name)
  mkdirSync(root, { recursive: true })
  run('dpkg-deb', '--extract', path, root)
  const suite = OLDER_PACKAGES.includes(name) ? PREVIOUS_SUITE : SUITE
  return { name, version, suite, sources: [...new Set(sources)], root }
}

function run(program: string, ...args: readonly string[]): string {
  return execFileSync(program, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] })
}
