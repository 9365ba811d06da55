# The job that Sidekiq's workers load for libraries.py. As a program, it is the producer.
#
#     ruby sidekiq_jobs.rb JOBS THREADS PAUSE_SECONDS

require "sidekiq"

def report(event)
  $stdout.syswrite("@#{event}\n")
end

class Job
  include Sidekiq::Worker

  def perform(_number)
    report("done 1")
  end
end

Sidekiq.configure_server do |config|
  config.logger.level = Logger::FATAL
  config.on(:startup) { report("ready") }
  config.error_handlers << ->(error, _) { report("error #{error.message}") }
end

if $PROGRAM_NAME == __FILE__
  jobs, threads, pause = Integer(ARGV[0]), Integer(ARGV[1]), Float(ARGV[2])
  report("ready")
  $stdin.read
  Array.new(threads) do |first|
    Thread.new do
      first.step(jobs - 1, threads) do |number|
        sleep pause if pause.positive?
        Job.perform_async(number)
      rescue Redis::BaseError => e
        report("error #{e.message}")
      end
    end
  end.each(&:join)
end
