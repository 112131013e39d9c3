# A Sidekiq job. As a program, it enqueues one job for each line of its input.

require "sidekiq"

Redis.silence_deprecations = true
OPTIONS = { url: ENV.fetch("REDIS_URL"), network_timeout: 60, reconnect_attempts: 0 }.freeze
Sidekiq.configure_client { |config| config.redis = OPTIONS.dup }
Sidekiq.configure_server { |config| config.redis = OPTIONS.dup }
Sidekiq.logger = Sidekiq::Logger.new($stderr, level: :warn)

class RecordJob
  include Sidekiq::Worker

  def perform(key)
    Sidekiq.redis { |redis| redis.incr(key) }
  end
end

if $PROGRAM_NAME == __FILE__
  $stdout.sync = true
  $stdin.each_line(chomp: true) do |key|
    RecordJob.perform_async(key)
    puts "ok"
  rescue Redis::BaseError => e
    puts e.inspect
  end
end
