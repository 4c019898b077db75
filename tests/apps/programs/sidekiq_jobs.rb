# Sidekiq with its defaults. A worker takes a job by BRPOP.
require 'sidekiq'

def note(*words)
  File.write(ENV.fetch('LEDGER'), "#{words.join(' ').split.join(' ')}\n", mode: 'a')
end

def address
  return { url: "redis://#{ENV['SERVER']}" } if ENV['SERVER']

  sentinels = ENV.fetch('SENTINELS').split(',').map { |word| %i[host port].zip(word.split(':')).to_h }
  { url: 'redis://mymaster', role: :master, sentinels: sentinels }
end

class Work
  include Sidekiq::Worker

  def perform(job)
    sleep 0.01
    note 'ran', job
  end
end

Redis.silence_deprecations = true
Sidekiq.configure_client { |config| config.redis = address }
Sidekiq.configure_server do |config|
  config.redis = address
  config.logger.level = Logger::WARN
  config.error_handlers << ->(error, _context) { note 'error', error.inspect }
end

case ARGV.last
when 'work'
  exec 'sidekiq', '--concurrency', '4', '--require', File.expand_path(__FILE__)
when 'produce'
  $stdin.each_line(chomp: true) do |job|
    Work.perform_async(job)
    note 'accepted', job
  rescue StandardError => e
    note 'refused', job, e.inspect
  end
end
