// Bull. A worker moves a job to a list of active ones, from which it returns when its lock has expired.
const fs = require('node:fs')
const readline = require('node:readline')
const {setTimeout: sleep} = require('node:timers/promises')
const Queue = require('bull')

const {LEDGER, SERVER, SENTINELS} = process.env
const note = (...words) => fs.appendFileSync(LEDGER, `${words.join(' ').replace(/\s+/g, ' ')}\n`)

function address(word) {
  const [host, port] = word.split(':')
  return {host, port: Number(port)}
}

const queue = new Queue('jobs', {
  redis: SERVER ? address(SERVER) : {name: 'mymaster', sentinels: SENTINELS.split(',').map(address)},
  // Both are 30 s by default, which is too long to wait for.
  settings: {lockDuration: 8000, stalledInterval: 2000},
})
queue.on('error', error => note('error', error))
queue.on('failed', (_, error) => note('error', error))

async function produce() {
  for await (const job of readline.createInterface({input: process.stdin})) {
    await queue.add({job}, {removeOnComplete: true}).then(() => note('accepted', job), error => note('refused', job, error))
  }
}

async function work({data}) {
  await sleep(10)
  note('ran', data.job)
}

if (process.argv.at(-1) === 'work') queue.process(4, work)
else produce()
