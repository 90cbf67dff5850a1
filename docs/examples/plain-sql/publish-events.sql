-- Starts the jobs that ship the order and remind the customer.
select leasehold.publish_event(leasehold.new_job_id(), 'order.placed', '{"orderId": "43"}');

-- Starts the receipt, wakes the shipping and cancels the reminder. SQL can't run the "key" function
-- of the event's definition, so pass its result.
select leasehold.publish_event(leasehold.new_job_id(), 'order.paid', '{"orderId": "43"}', p_key => '43');
