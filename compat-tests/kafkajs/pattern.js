// A consumer with KafkaJS's defaults that subscribes by a pattern. See ../README.md.
'use strict'

const { Kafka, logLevel } = require('kafkajs')

async function main() {
  const [broker, groupId, pattern] = process.argv.slice(2)
  const consumer = new Kafka({ clientId: groupId, brokers: [broker], logLevel: logLevel.WARN }).consumer({ groupId })
  consumer.on(consumer.events.CRASH, ({ payload }) => console.log(`crashed: ${payload.error.message}`))
  await consumer.connect()
  await consumer.subscribe({ topics: [new RegExp(pattern)], fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(`got ${message.value}`) })
}

main()
