// The patterns of amqp-clients with amqplib.
const { EventEmitter, on } = require('node:events')
const amqp = require('amqplib')

// Returns a function that waits for the next delivery.
async function subscribe(channel, queue, options) {
  const emitter = new EventEmitter()
  const deliveries = on(emitter, 'delivery')
  await channel.consume(queue, message => emitter.emit('delivery', message), options)
  return async () => (await deliveries.next()).value[0]
}

async function workQueues(publisher, consumer) {
  const [tasks, failing, working] = await Promise.all([publisher, consumer, consumer].map(each => each.createChannel()))
  await tasks.assertQueue('tasks', { arguments: { 'x-queue-type': 'quorum' } })
  for (const task of '01234') tasks.sendToQueue('tasks', Buffer.from(task), { persistent: true })
  await Promise.all([failing.prefetch(1), working.prefetch(1)])
  await (await subscribe(failing, 'tasks'))()
  const next = await subscribe(working, 'tasks')
  const done = []
  while (done.length < 5) {
    const task = await next()
    done.push(task.content + (task.fields.redelivered ? '*' : ''))
    working.ack(task)
    if (done.length === 4) await failing.close()
  }
  return done.join(' ')
}

async function route(publisher, consumer, kind, ...patterns) {
  const [source, channel] = await Promise.all([publisher.createChannel(), consumer.createChannel()])
  await source.assertExchange(kind, kind, { durable: false })
  const subscriptions = await Promise.all(patterns.map(async pattern => {
    const { queue } = await channel.assertQueue('', { exclusive: true })
    for (const key of [pattern, 'end']) await channel.bindQueue(queue, kind, key)
    return subscribe(channel, queue, { noAck: true })
  }))
  for (const key of ['a.x', 'b.x', 'a.y.z', 'end']) source.publish(kind, key, Buffer.from(key))
  const received = await Promise.all(subscriptions.map(async next => {
    const bodies = []
    while (!bodies.includes('end')) bodies.push(String((await next()).content))
    return bodies.join(' ')
  }))
  return received.join(' | ')
}

async function rpc(publisher, consumer, replyTo) {
  const [client, server] = await Promise.all([publisher.createChannel(), consumer.createChannel()])
  await server.assertQueue('rpc')
  await server.consume('rpc', request => {
    const { replyTo, correlationId } = request.properties
    server.sendToQueue(replyTo, Buffer.from(String(request.content).toUpperCase()), { correlationId })
    server.ack(request)
  })
  replyTo ??= (await client.assertQueue('', { exclusive: true })).queue
  const next = await subscribe(client, replyTo, { noAck: true })
  client.sendToQueue('rpc', Buffer.from('one'), { replyTo, correlationId: '1' })
  client.sendToQueue('rpc', Buffer.from('two'), { replyTo, correlationId: '2' })
  const replies = [await next(), await next()]
  await server.close()
  return replies.map(reply => `${reply.properties.correlationId}=${reply.content}`).join(' ')
}

async function confirms(publisher, consumer) {
  const channel = await publisher.createConfirmChannel()
  await channel.assertQueue('limited', { maxLength: 100, arguments: { 'x-overflow': 'reject-publish' } })
  let code
  channel.on('return', message => { code = message.fields.replyCode })
  const errors = await Promise.all([...Array(110).fill('limited'), 'nowhere'].map(key =>
    new Promise(resolve => channel.sendToQueue(key, Buffer.from('m'), { mandatory: true }, resolve))))
  const nacks = errors.filter(Boolean).length
  const { messageCount } = await (await consumer.createChannel()).checkQueue('limited')
  return `${errors.length - nacks} acks, ${nacks} nacks, return ${code}, depth ${messageCount}`
}

async function channelError(publisher) {
  const channel = await publisher.createChannel()
  // The rejected promise carries the same error.
  channel.on('error', () => {})
  return channel.checkQueue('missing').catch(error => error.code)
}

async function main() {
  const connections = await Promise.all(process.argv.slice(2).map(uri => amqp.connect(uri)))
  for (const [name, pattern, ...rest] of [
    ['work queues', workQueues], ['fanout', route, 'fanout', '', ''], ['direct', route, 'direct', 'a.x', 'b.x'],
    ['topic', route, 'topic', 'a.#', '*.x'], ['rpc with a reply queue', rpc],
    ['rpc with direct reply-to', rpc, 'amq.rabbitmq.reply-to'], ['confirms', confirms], ['channel error', channelError],
  ]) console.log(`${name}: ${await pattern(...connections, ...rest)}`)
  await Promise.all(connections.map(connection => connection.close()))
}

main()
