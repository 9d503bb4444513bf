/** Builds the reference of labels from the tables behind `skein help labels`. */
import { OTHER_LABELS, QUESTIONS, type Group } from '../../src/cli/parser/labels-help.ts'
import { LABEL_GROUPS } from '../../src/store/specs/service-labels.ts'
import { code, codeBlock, contents, joinBlocks, notice, table } from './markdown.ts'

interface Section {
  /** The heading, and therefore the anchor. */
  readonly title: string
  readonly introduction: string
}

/** The sections in their order. Each opens with its question from the help. */
const SECTIONS: Readonly<Record<Group, Section>> = {
  data: {
    title: 'Data',
    introduction:
      '[When a node is lost](../concepts/node-loss.md) compares the choices. [Volumes](volumes.md) and [Backups](backups.md) have the details.',
  },
  outages: { title: 'Outages', introduction: 'See [Standbys](standbys.md) and [Nodes](nodes.md).' },
  sites: { title: 'Sites', introduction: 'See [Sites](sites.md).' },
  replicas: { title: 'Replicas', introduction: 'See [Scheduling](scheduling.md).' },
  updates: {
    title: 'Updates',
    introduction:
      'See [Deployments](deployments.md) and [Secrets and configs](secrets-and-configs.md).',
  },
  schedules: { title: 'Schedules', introduction: 'See [Jobs](jobs.md).' },
  traffic: {
    title: 'Traffic',
    introduction:
      'See [Networking](networking.md). Despite its name, `skein.scheduler` selects a load-balancing algorithm, and does not affect where tasks run.',
  },
  isolation: {
    title: 'Isolation',
    introduction: 'See [Runtimes](runtimes.md) and [Identity](identity.md).',
  },
  host: {
    title: 'Appendix of Docker options',
    introduction: `Use the usual [Compose keys](compose.md), such as \`devices\`, \`privileged\`, \`cpuset\`, \`pid\`
and \`network_mode\`. Docker's API for services has no fields for these options, so Skein stores them in the labels below. You will see them in
\`skein service inspect\`, but only need to set them yourself if you use the docker CLI.`,
  },
}

const INTRODUCTION = `You turn on Skein's own features with labels, so they work in Compose files and with the docker CLI too. A service's labels go under
\`deploy.labels\`. This database takes its volume along when you drain its node, and is copied to another node every hour:`

const EXAMPLE = `services:
  db:
    image: postgres:18
    volumes: [data:/var/lib/postgresql]
    deploy:
      labels:
        skein.volumes: move
        skein.volumes.copy: '0 * * * *'
volumes:
  data:`

const USAGE = `On the command line, use \`--label\` or \`--label-add\`. To label a node, run \`skein node update --label-add skein.site=north NODE\`. Skein rejects
invalid values, and warns about unknown \`skein.*\` labels. \`skein help labels\` prints this list in a terminal.`

export function buildLabelsPage(): string {
  const groups = Object.keys(SECTIONS).filter(isGroup)
  return joinBlocks([
    '# Labels',
    notice('the declarations of the labels'),
    INTRODUCTION,
    codeBlock(EXAMPLE, 'yaml'),
    USAGE,
    contents(groups.map((group) => SECTIONS[group].title)),
    ...groups.flatMap(section),
  ])
}

function isGroup(name: string): name is Group {
  return name in LABEL_GROUPS
}

function section(group: Group): readonly string[] {
  const { title, introduction } = SECTIONS[group]
  const ofServices = LABEL_GROUPS[group].map(([label, { effect, expected }]) => [
    code(label),
    'service',
    quotesAsCode(effect),
    quotesAsCode(expected),
  ])
  const others = (OTHER_LABELS[group] ?? []).map(([assignment, object, effect]) => {
    const [label = '', value] = assignment.split('=')
    return [code(label), object, quotesAsCode(effect), value === undefined ? '' : code(value)]
  })
  return [
    `## ${title}`,
    `**${QUESTIONS[group]}** ${introduction}`,
    table(['Label', 'Set on', 'Effect', 'Value'], [...ofServices, ...others]),
  ]
}

function quotesAsCode(text: string): string {
  return text.replaceAll('"', '`')
}
