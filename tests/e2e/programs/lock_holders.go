// rueidislock as its README sets it up: `lock_holders HOST:PORT HOLDERS SECONDS`. Each holder has its own client and
// lock. Prints how many locks were lost in that time, and exits once every holder has noticed that its key was deleted.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func acquire(option rueidis.ClientOption, name string) context.Context {
	locker := must(rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption:   option,
		KeyMajority:    1,
		NoLoopTracking: true,
		TryNextAfter:   3 * time.Second, // a busy machine cannot commit within the default of 20 ms
	}))
	held, _, err := locker.WithContext(context.Background(), name)
	return must(held, err)
}

func main() {
	option := rueidis.ClientOption{InitAddress: os.Args[1:2]}
	locks := make([]context.Context, must(strconv.Atoi(os.Args[2])))
	var acquiring sync.WaitGroup
	for i := range locks {
		acquiring.Go(func() { locks[i] = acquire(option, strconv.Itoa(i)) })
	}
	acquiring.Wait()
	time.Sleep(time.Duration(must(strconv.Atoi(os.Args[3]))) * time.Second)
	lost, client := 0, must(rueidis.NewClient(option))
	for i, held := range locks {
		if held.Err() != nil {
			lost++
		}
		must(client.Do(context.Background(), client.B().Del().Key("rueidislock:0:"+strconv.Itoa(i)).Build()).AsInt64())
		<-held.Done()
	}
	fmt.Println(lost)
}
