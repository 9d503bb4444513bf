/** Draws the machines' usage over the rounds as an SVG image. */
import { DISK_MIB } from './box.ts'
import type { Round } from './journal.ts'

const WIDTH = 760
const LEFT = 48
const RIGHT = 16
const PANEL_HEIGHT = 170
const PLOT_HEIGHT = 110
const COLOURS = ['#1f6fb2', '#d9730d']
const MIB = 2 ** 20

const PANELS = [
  { field: 'diskBytes', title: `Disk in use (MiB, on a disk of ${DISK_MIB})` },
  { field: 'memoryBytes', title: 'Resident memory of the daemon (MiB)' },
  { field: 'writtenBytes', title: 'Written to the disk in the round (MiB)' },
] as const

export function plot(rounds: readonly Round[]): string {
  const height = PANELS.length * PANEL_HEIGHT + 10
  const legend = COLOURS.map((colour, index) => {
    return `<text x="${WIDTH - 70 + 28 * index}" y="24" fill="${colour}">n${index + 1}</text>`
  })
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" font-family="sans-serif" font-size="12">`,
    `<rect width="${WIDTH}" height="${height}" fill="white"/>`,
    ...PANELS.flatMap(({ field, title }, index) => {
      const series = COLOURS.map((_, machine) => {
        return rounds.map(({ usage }) => (usage[machine]?.[field] ?? 0) / MIB)
      })
      return [
        `<g transform="translate(0 ${index * PANEL_HEIGHT + 34})">`,
        ...panel(title, series),
        '</g>',
      ]
    }),
    ...legend,
    `<text x="${WIDTH / 2}" y="${height - 2}" text-anchor="middle">Round</text>`,
    '</svg>\n',
  ].join('\n')
}

function panel(title: string, series: readonly (readonly number[])[]): string[] {
  const count = series[0]?.length ?? 0
  const top = Math.ceil(Math.max(1, ...series.flat()) / 100) * 100
  const x = (round: number): string => (LEFT + (round / count) * (WIDTH - LEFT - RIGHT)).toFixed(1)
  const y = (value: number): string => (PLOT_HEIGHT * (1 - value / top)).toFixed(1)
  const grid = [0, top / 2, top].flatMap((value) => [
    `<path d="M${LEFT} ${y(value)}H${WIDTH - RIGHT}" stroke="#ddd"/>`,
    `<text x="${LEFT - 6}" y="${y(value)}" dy="4" text-anchor="end">${value}</text>`,
  ])
  const ticks = [0, 1, 2, 3, 4, 5].map((fifth) => {
    const round = Math.round((count * fifth) / 5)
    return `<text x="${x(round)}" y="${PLOT_HEIGHT + 16}" text-anchor="middle">${round}</text>`
  })
  const lines = series.map((values, machine) => {
    const points = values.map((value, index) => `${x(index + 1)},${y(value)}`).join(' ')
    return `<polyline points="${points}" fill="none" stroke="${COLOURS[machine]}"/>`
  })
  return [
    `<text x="${LEFT}" y="-10" font-weight="bold">${title}</text>`,
    ...grid,
    ...ticks,
    ...lines,
  ]
}
