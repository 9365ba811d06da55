# The job that Sidekiq's workers load for outages.py. As a program, it enqueues jobs until it is killed.

require "sidekiq"

# Enough queues that the failing node is the seat of some.
QUEUES = Array.new(6) { |number| "q#{number}" }

def report(event)
  $stdout.syswrite("#{event}\n")
end

class Job
  include Sidekiq::Worker

  def perform(id)
    report("ran #{id}")
  end
end

Sidekiq.configure_server do |config|
  config.logger.level = Logger::FATAL
  config.options[:queues] = QUEUES
  config.error_handlers << ->(error, _) { report("error #{error.message}") }
end

if $PROGRAM_NAME == __FILE__
  QUEUES.cycle.with_index do |queue, number|
    id = "#{Process.pid}/#{number}"
    Job.set(queue: queue).perform_async(id)
    report("added #{id}")
  rescue Redis::BaseError => e
    report("error #{e.message}")
  ensure
    sleep 0.005
  end
end
